"""Measures the tick log: bench_tick_log.py TICKWIRE DATA. DATA has the folders binance-raw and fx-ticks with recorded quotes.

RUNS=3 is the number of runs, ONLY=recorded, ticker or start selects one part, and LOAD has the flags of `tickwire bench ticker`.
"""

import contextlib
import json
import os
import signal
import statistics
import struct
import subprocess
import sys
import tempfile
import time
import zlib
from collections.abc import Iterator
from pathlib import Path

from bench_node import ENVIRONMENT, Node, shown, started

TICKWIRE, DATA = sys.argv[1:3]
RUNS = int(os.environ.get("RUNS", "3"))
LOAD = os.environ.get("LOAD", "--for 7s").split()
# The size of a block depends on the rate, so each recording plays at two speeds.
RECORDINGS = [("binance-raw", "10"), ("binance-raw", "100"), ("fx-ticks", "2000"), ("fx-ticks", "max")]
REPLAY_SECONDS = 5
SEGMENT_BYTES = 256 << 20
SEGMENTS = 40


def cpu_ns(node: Node, thread: str = "") -> int:
    """The CPU time of the threads whose names begin with this text."""
    total = 0
    for task in Path(f"/proc/{node.pid}/task").iterdir():
        # A thread can end at any time.
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            if (task / "comm").read_text().startswith(thread):
                total += int((task / "schedstat").read_text().split()[0])
    return total


def bytes_per_tick(node: Node) -> float:
    assert node.metric("tickwire_tick_log_lost_total") == 0, "the disk is too slow"
    return node.metric("tickwire_tick_log_written_bytes_total") / node.metric("tickwire_tick_log_ticks_total")


@contextlib.contextmanager
def logging_node(has_log: bool, folder: str = "") -> Iterator[Node]:
    with tempfile.TemporaryDirectory() as empty, started(TICKWIRE, *([f"tick_log.path={folder or empty}"] if has_log else [])) as node:
        yield node


def replay(node: Node, recording: str, speed: str) -> dict:
    command = [TICKWIRE, "replay", f"{DATA}/{recording}", "--to", f"grpc://{node.addresses['grpc']}", "--speed", speed, "--keep-times", "--json"]
    with subprocess.Popen(command, env=ENVIRONMENT, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as process:
        with contextlib.suppress(subprocess.TimeoutExpired):
            process.wait(REPLAY_SECONDS)
        process.send_signal(signal.SIGINT)
        report = json.loads(process.communicate()[0])
    # The last ticks wait for their sync.
    time.sleep(0.3)
    return report


def recorded() -> None:
    for recording, speed in RECORDINGS:
        runs: dict[str, list[float]] = {"without": [], "with": [], "thread": [], "bytes": [], "rate": []}
        for has_log in [False, True] * RUNS:
            with logging_node(has_log) as node:
                before = cpu_ns(node)
                report = replay(node, recording, speed)
                runs["with" if has_log else "without"].append((cpu_ns(node) - before) / report["accepted"])
                if has_log:
                    runs["thread"].append(cpu_ns(node, "tick-log") / report["accepted"])
                    runs["bytes"].append(bytes_per_tick(node))
                    runs["rate"].append(report["accepted"] / report["seconds"])
        print(f"{recording} at {statistics.median(runs['rate']):,.0f} ticks/s: {shown(runs['bytes'], 'bytes')} a tick")
        print(f"  CPU a tick: thread of the log {shown(runs['thread'], 'ns', 0)}")
        print(f"  whole node {shown(runs['with'], 'ns', 0)}, without a log {shown(runs['without'], 'ns', 0)}", flush=True)


def ticker() -> None:
    p99: dict[bool, list[float]] = {False: [], True: []}
    sizes = []
    for has_log in [False, True] * RUNS:
        with logging_node(has_log) as node:
            p99[has_log].append(node.ticker_p99_ms(TICKWIRE, LOAD))
            if has_log:
                sizes.append(bytes_per_tick(node))
    print(f"p99 of delivery: {shown(p99[True], 'ms')}, without a log {shown(p99[False], 'ms')}; {shown(sizes, 'bytes')} a tick", flush=True)


def sealed(data: bytes) -> bytes:
    return data + struct.pack("<I", zlib.crc32(bytes(8) + data))


def write_large_log(folder: Path) -> None:
    """A log of 10 GiB in sparse files. A node that searched them for blocks would take as long as with real ones."""
    log_id = 1
    ticks_per_segment = SEGMENT_BYTES // 10
    end = SEGMENTS * ticks_per_segment
    for first in range(0, end, ticks_per_segment):
        with (folder / f"{first:020}.ticks").open("wb") as segment:
            segment.write(sealed(b"TWTICKS\n" + struct.pack("<HHQ", 1, 1, log_id)))
            segment.truncate(SEGMENT_BYTES)
    (folder / "head").write_bytes(sealed(b"TWHEAD\n" + struct.pack("<5Q", log_id, end, end, end - ticks_per_segment, SEGMENT_BYTES)))


def start() -> None:
    runs: dict[bool, list[float]] = {False: [], True: []}
    with tempfile.TemporaryDirectory() as folder:
        write_large_log(Path(folder))
        for has_log in [False, True] * RUNS:
            with logging_node(has_log, folder) as node:
                runs[has_log].append(node.start_ms)
                assert not has_log or node.metric("tickwire_tick_log_bytes") == SEGMENTS * SEGMENT_BYTES
    print(f"start after a kill: {shown(runs[True], 'ms')} with a log of 10 GiB, {shown(runs[False], 'ms')} without", flush=True)


for part in (recorded, ticker, start):
    if os.environ.get("ONLY", part.__name__) == part.__name__:
        part()
