"""Prints the trades in recordings of Binance, each as its market and symbol and a line of NDJSON: trades.py FOLDER"""

import gzip
import json
import pathlib
import sys

for path in sorted(pathlib.Path(sys.argv[1]).glob("*.jsonl.gz")):
    symbol = path.name.rsplit("_", 1)[0]
    for line in gzip.decompress(path.read_bytes()).splitlines():
        if b"@trade" in line:
            data = json.loads(line.split(b" ", 1)[1])["data"]
            trade = {"symbol": symbol, "trade": data["t"], "last": data["p"], "last_size": data["q"], "ts": data["T"]}
            print(symbol, json.dumps(trade, separators=(",", ":")))
