"""Measures an HTTP sink: bench_sinks.py TICKWIRE. Run it with a Python that has chdb, which `tests/tools/install/streams` installs.

ROWS=2000000 quotes are accepted while the receiver is down; 36000000 is an hour at 10,000 quotes per second. Then ClickHouse's engine starts, and the
sink catches up. The anchors are a node without a sink for the memory, and the engine for the processor time. It needs Linux.
"""

import contextlib
import json
import os
import random
import re
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from bench_node import Node, request, started

ROOT = Path(__file__).resolve().parent.parent
TICKWIRE = sys.argv[1]
ROWS = int(os.environ.get("ROWS", "2000000"))
BATCH = 5_000
SYMBOLS = 500
LIVE_RATE = 10_000


def wait_until_ready(process: subprocess.Popen, url: str) -> None:
    while process.poll() is None:
        with contextlib.suppress(OSError):
            request(url)
            return
        time.sleep(0.1)
    sys.exit(f"{process.args!r} has ended")


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as free:
        return free.getsockname()[1]


@contextlib.contextmanager
def running(command: list[str], ready_url: str) -> Iterator[subprocess.Popen]:
    process = subprocess.Popen(command)
    try:
        wait_until_ready(process, ready_url)
        yield process
    finally:
        process.kill()
        process.wait()


def cpu_seconds(node: Node) -> float:
    fields = Path(f"/proc/{node.pid}/stat").read_text().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def memory_mib(node: Node) -> float:
    return node.memory_bytes() / 2**20


def sink(node: Node) -> dict:
    return json.loads(request(node.url("admin", "/cluster")))["sinks"][0]


def publish(node: Node) -> None:
    """Sends ROWS quotes whose prices walk at random."""
    chance = random.Random(1)
    prices = [100_000] * SYMBOLS
    lines = []
    for number in range(BATCH * 20):
        symbol = number % SYMBOLS
        prices[symbol] += chance.randint(-3, 3)
        bid, ask = (f"{(prices[symbol] + spread) / 1e5:.5f}" for spread in (0, 7))
        lines.append({"symbol": f"SYM{symbol}", "bid": bid, "ask": ask, "bid_size": chance.randint(1, 999), "ask_size": chance.randint(1, 999)})
    bodies = [json.dumps(lines[start : start + BATCH]).encode() for start in range(0, len(lines), BATCH)]
    for number in range(ROWS // BATCH):
        answer = json.loads(request(node.url("http", "/v1/quotes"), bodies[number % len(bodies)]))
        assert answer["accepted"] == BATCH, answer


@contextlib.contextmanager
def logging_node(*settings: str) -> Iterator[Node]:
    with tempfile.TemporaryDirectory() as folder, started(TICKWIRE, "auth.publish=open", f"tick_log.path={folder}", *settings) as node:
        yield node


def settled_memory_mib(node: Node) -> float:
    """The allocator returns free memory after some time."""
    time.sleep(5)
    return memory_mib(node)


def main() -> None:
    with logging_node() as node:
        publish(node)
        anchor_mib = settled_memory_mib(node)
    port = free_port()
    clickhouse = f"http://127.0.0.1:{port}/"
    url = f"{clickhouse}?query=INSERT INTO quotes FORMAT JSONEachRow&insert_deduplication_token={{batch}}"
    with logging_node(f'sink=[{{kind="http",url="{url}"}}]') as node, tempfile.TemporaryDirectory() as folder:
        publish(node)
        more_mib = settled_memory_mib(node) - anchor_mib
        waiting = sink(node)
        rows = ROWS // BATCH * BATCH
        assert waiting["state"] == "retrying" and waiting["lag_ticks"] == rows, waiting
        print(f"memory with {rows:,} waiting rows: {more_mib:+.1f} MiB beside a node without a sink ({anchor_mib:.0f} MiB); goal 16 MiB", flush=True)
        with running([sys.executable, str(ROOT / "tests/extensions/streams/clickhouse.py"), folder, str(port)], clickhouse):
            table = re.findall(r"CREATE TABLE quotes \(.*?;", (ROOT / "docs/analytics.md").read_text(), re.DOTALL)
            request(clickhouse, table[0].encode())
            cpu_before, began = cpu_seconds(node), time.monotonic()
            # A reload ends the pause of the sink.
            os.kill(node.pid, signal.SIGHUP)
            most_mib = memory_mib(node)
            while sink(node)["lag_ticks"] > 0:
                most_mib = max(most_mib, memory_mib(node))
                time.sleep(0.1)
            rate = rows / (time.monotonic() - began)
            sink_us = (cpu_seconds(node) - cpu_before) / rows * 1e6
            engine_us = float(request(clickhouse)) / rows * 1e6
            counts = json.loads(request(clickhouse, b"SELECT count() AS rows, sum(seq) AS sum FROM quotes"))
    each = rows // SYMBOLS
    assert (int(counts["rows"]), int(counts["sum"])) == (rows, SYMBOLS * each * (each + 1) // 2), counts
    print(f"CPU for a row: sink {sink_us:.2f} µs, ClickHouse's engine {engine_us:.2f} µs; ratio {sink_us / engine_us:.2f}, goal 0.5")
    minutes = 60 * LIVE_RATE / (rate - LIVE_RATE) if rate > LIVE_RATE else float("inf")
    print(f"catching up: {rate:,.0f} rows/s, each once, with at most {most_mib - anchor_mib:+.1f} MiB")
    print(f"at this speed, an hour at {LIVE_RATE:,}/s takes {minutes:.1f} minutes while quotes continue; goal 7")


main()
