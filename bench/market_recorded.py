"""Compares the bars of recorded shares and currencies in the embedded store with the same bars in Parquet."""

import gzip
import io
import json
import zipfile
from collections.abc import Iterator
from datetime import UTC, datetime
from decimal import Decimal
from pathlib import Path

from market_model import INTERVALS, LIMIT_MAX
from market_nodes import Cluster

# The columns of a bar that are decimals. Those of the mid price lack the last two.
DECIMALS = ["open", "high", "low", "close", "volume", "turnover"]


def midnight_us(date: str) -> int:
    """The files count from local midnight. A shift by whole hours does not change the size of their bars."""
    return int(datetime.strptime(date, "%Y%m%d").replace(tzinfo=UTC).timestamp()) * 1_000_000


def shares(data: Path) -> Iterator[dict]:
    for path in sorted(data.parent.glob("equities/ibm/*_trade.zip")):
        start_us = midnight_us(path.name[:8])
        with zipfile.ZipFile(path) as archive:
            lines = archive.read(archive.namelist()[0]).decode().splitlines()
        for number, (ms, price, size, *_) in enumerate(line.split(",") for line in lines):
            last = str(Decimal(price) / 10_000)
            yield {"symbol": "IBM", "ts": start_us + 1_000 * int(ms), "trade": f"{path.name[:8]}-{number}", "last": last, "last_size": size}


def currencies(data: Path) -> Iterator[dict]:
    for path in sorted(data.glob("fx-ticks/*-quote.csv.gz")):
        venue, pair, date, _ = path.name.split("-")
        start_us = midnight_us(date)
        for ms, bid, ask in (line.split(",") for line in gzip.decompress(path.read_bytes()).decode().splitlines()):
            yield {"symbol": f"{venue}.{pair}".upper(), "ts": start_us + int(1_000 * float(ms)), "bid": bid, "ask": ask}


def all_bars(cluster: Cluster, symbol: str, interval: str) -> list[dict]:
    bars: list[dict] = []
    while True:
        before = f"&before={bars[0]['start']}" if bars else ""
        page = cluster.get(f"/v1/bars/{symbol}?interval={interval}&limit={LIMIT_MAX}{before}")["bars"]
        bars = page + bars
        if len(page) < LIMIT_MAX:
            return bars


def parquet_bytes(series: list[list[dict]]) -> int:
    """The size of one file with all series, one after the other. Decimals are integers with the fewest places that each series needs."""
    import pyarrow.parquet

    columns: dict[str, list[int]] = {}
    for bars in series:
        for name in ("start", "count"):
            columns.setdefault(name, []).extend(bar[name] for bar in bars)
        for name in (name for name in DECIMALS if name in bars[0]):
            numbers = [Decimal(bar[name]) for bar in bars]
            places = max(0, *(-int(number.normalize().as_tuple().exponent) for number in numbers))
            columns.setdefault(name, []).extend(int(number.scaleb(places)) for number in numbers)

    file = io.BytesIO()
    pyarrow.parquet.write_table(pyarrow.table(columns), file, compression="zstd", use_dictionary=False, column_encoding="DELTA_BINARY_PACKED")
    return len(file.getvalue())


def measure(cluster: Cluster, records: list[dict]) -> dict[str, float]:
    """The size in the store is what the bars add to its file, with their keys, the index and the unused ends of pages."""
    cluster.start()
    empty_bytes = cluster.compacted_bytes()

    cluster.start()
    cluster.publish([json.dumps(record) for record in records])
    cluster.settle()
    series = [all_bars(cluster, symbol, interval) for symbol in sorted({record["symbol"] for record in records}) for interval in INTERVALS]

    bars = sum(map(len, series))
    stored = (cluster.compacted_bytes() - empty_bytes) / bars
    parquet = parquet_bytes(series) / bars
    return {"bars": bars, "bytes_a_bar": stored, "parquet_bytes_a_bar": parquet, "times_parquet": stored / parquet}
