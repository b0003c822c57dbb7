#!/usr/bin/env python3
"""Plays two market days of quotes and trades fast through three nodes with folders, and kills one node on the second day.

It fails if a node exceeds its memory, a record is refused for good, or a bar is missing without a mark.
"""

import argparse
import contextlib
import json
import os
import random
import signal
import sys
import tempfile
import time
import urllib.error
import urllib.request
from pathlib import Path

from bench_node import KEY, OPENER, Node, cluster_settings, started

MINUTES_PER_DAY = 390
RECORDS_PER_BATCH = 4_000


def publish(node: Node, lines: list[str]) -> None:
    """Sends the records until all are accepted. Their ids make that safe."""
    headers = {"content-type": "application/x-ndjson", "authorization": f"Bearer {KEY}"}
    while True:
        try:
            report = json.load(OPENER.open(urllib.request.Request(node.url("http", "/v1/quotes"), "\n".join(lines).encode(), headers)))
        except urllib.error.HTTPError as error:
            report = json.load(error)
        if report.get("rejected_total") == 0:
            return
        if refused := [it for it in report.get("rejected", []) if not it["retryable"]]:
            sys.exit(f"refused: {refused[0]}")
        time.sleep(0.2)


def records(minute: int, cents: list[int]) -> list[str]:
    """A quote and a trade of each symbol. Moves the prices."""
    lines = []
    for index, before in enumerate(cents):
        cents[index] = max(100, before + random.randint(-9, 9))
        price = cents[index] / 100
        common = f'"symbol":"S{index}","ts":{60 * minute + random.randrange(60)}'
        lines.append(f'{{{common},"bid":"{price:.2f}","ask":"{price + 0.01:.2f}","publisher":"p","pseq":{minute}}}')
        lines.append(f'{{{common},"trade":{minute},"last":"{price:.2f}","last_size":{random.randint(1, 900)}}}')
    return lines


def peak_mib(node: Node) -> int:
    return int(Path(f"/proc/{node.pid}/status").read_text().split("VmHWM:")[1].split()[0]) >> 10


def check_bars(node: Node, symbols: range, minutes: list[int]) -> bool:
    """Whether the first bar after each missing one has a gap."""
    counts = {"complete": 0, "marked": 0, "unmarked": 0}
    before = dict(zip(minutes[1:], minutes, strict=False))
    for index in symbols:
        for price in ("mid", "trade"):
            bars = json.load(OPENER.open(node.url("http", f"/v1/bars/S{index}?interval=1m&price={price}&limit=1000")))["bars"]
            gaps = {bar["start"] // 60_000_000: bar.get("gap", False) for bar in bars}
            is_marked = minutes[-1] in gaps and all(gap or before.get(minute, minute) in gaps for minute, gap in gaps.items())
            counts["complete" if list(gaps) == minutes else "marked" if is_marked else "unmarked"] += 1
    print(f"series of minutes: {counts}")
    return counts["unmarked"] == 0


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("tickwire")
    parser.add_argument("--symbols", type=int, default=10_000)
    parser.add_argument("--mib", type=int, default=1_024, help="limits.memory of each node")
    parser.add_argument("--minute", type=float, default=0.5, help="the fewest seconds for a minute of the market")
    options = parser.parse_args()
    random.seed(1)
    today = int(time.time()) // 86_400
    minutes = [day * 1_440 + 870 + minute for day in (today - 2, today - 1) for minute in range(MINUTES_PER_DAY)]
    cents = [random.randint(500, 50_000) for _ in range(options.symbols)]
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as running:
        common = ["store.kind=embedded", f"limits.memory={options.mib}MiB"]
        nodes = [
            running.enter_context(started(options.tickwire, *settings, *common, f"store.path={folder}/{index}"))
            for index, settings in enumerate(cluster_settings(3))
        ]
        peak = 0
        for played, minute in enumerate(minutes, 1):
            due = time.monotonic() + options.minute
            lines = records(minute, cents)
            for first in range(0, len(lines), RECORDS_PER_BATCH):
                publish(random.choice(nodes), lines[first : first + RECORDS_PER_BATCH])
            peak = max(peak, *map(peak_mib, nodes))
            if played % 65 == 0:
                history = [node.metric("tickwire_memory_history_ratio") for node in nodes]
                print(f"minute {played}: peak {[peak_mib(node) for node in nodes]} MiB, history {history}", flush=True)
            if played == MINUTES_PER_DAY + 65:
                os.kill(nodes.pop().pid, signal.SIGKILL)
            time.sleep(max(0, due - time.monotonic()))
        time.sleep(5)
        for name in ("refused", "lagged", "unsaved"):
            print(f"tickwire_bars_{name}_total: {sum(node.metric(f'tickwire_bars_{name}_total') for node in nodes):.0f}")
        are_bars_right = check_bars(nodes[0], range(options.symbols), minutes)
        peak = max(peak, *map(peak_mib, nodes))
        print(f"peak: {peak} of {options.mib} MiB")
        sys.exit(not are_bars_right or peak > options.mib)


if __name__ == "__main__":
    main()
