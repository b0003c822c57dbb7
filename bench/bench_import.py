"""Measures imports of minutes into three nodes with folders, and a start with many instruments: bench_import.py TICKWIRE."""

import contextlib
import json
import os
import random
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from bench_node import ENVIRONMENT, cluster_settings, request, started

TICKWIRE = sys.argv[1]
MINUTES_OF_YEAR = 525_600
START_OF_2015 = 1_420_070_400
INSTRUMENTS = 100_000


def write_minutes(path: Path, count: int) -> int:
    """Returns their volume."""
    steps = random.Random(1)
    cents = 2_000_000
    total = 0
    with path.open("w") as file:
        file.write("time,open,high,low,close,volume\n")
        for minute in range(count):
            close = cents + steps.randint(-20, 20)
            prices = ",".join(f"{price / 100:.2f}" for price in (cents, max(cents, close) + 3, min(cents, close) - 2, close))
            volume = steps.randint(1, 50_000)
            file.write(f"{START_OF_2015 + 60 * minute},{prices},{volume}\n")
            cents = close
            total += volume
    return total


def peak_mib(pid: int) -> int:
    return int(Path(f"/proc/{pid}/status").read_text().split("VmHWM:")[1].split()[0]) // 1024


def import_years(years: int, folder: Path) -> None:
    table = folder / "ACME.csv"
    volume = write_minutes(table, years * MINUTES_OF_YEAR)
    with contextlib.ExitStack() as stack:
        settings = [[*own, "store.kind=embedded", f"store.path={folder / str(index)}"] for index, own in enumerate(cluster_settings(3))]
        nodes = [stack.enter_context(started(TICKWIRE, *own)) for own in settings]
        # The nodes exchange their registers of folders.
        time.sleep(3)
        began = time.monotonic()
        command = subprocess.Popen([TICKWIRE, "import", table, "--to", nodes[0].url("http")], env=ENVIRONMENT, stdout=subprocess.DEVNULL)
        _, status, usage = os.wait4(command.pid, 0)
        seconds = time.monotonic() - began
        days = json.loads(request(nodes[1].url("http", "/v1/bars/ACME?interval=1d&limit=10000")))["bars"]
        assert status == 0 and sum(int(day["volume"]) for day in days) == volume
        print(f"{years} × {MINUTES_OF_YEAR} minutes: {seconds:.1f} s, command {usage.ru_maxrss // 1024} MiB, largest node {max(peak_mib(node.pid) for node in nodes)} MiB")


def start_ms(*settings: str) -> float:
    with started(TICKWIRE, *settings) as node:
        return node.start_ms


def load_instruments(count: int, folder: Path) -> None:
    table = folder / "instruments.csv"
    rows = (f"S{index},Company number {index} Inc.,stock,NASDAQ,USD,0.01\n" for index in range(count))
    table.write_text("symbol,name,type,exchange,currency,tick_size\n" + "".join(rows))
    longer = statistics.median(start_ms(f"market.instruments={table}") - start_ms() for _ in range(5))
    print(f"{count} instruments: a start takes {longer:.0f} ms longer")


for measure, size in [(import_years, 1), (import_years, 10), (load_instruments, INSTRUMENTS), (load_instruments, 10 * INSTRUMENTS)]:
    with tempfile.TemporaryDirectory() as name:
        measure(size, Path(name))
