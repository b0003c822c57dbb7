"""Measures own code: bench_own.py TICKWIRE EXAMPLE. Runs with and without the code take turns.

RUNS=5 is the number of runs, ONLY=ticker, calls, idle or instructions selects one part, and LOAD has the flags of `tickwire bench ticker`.
"""

import contextlib
import json
import os
import re
import statistics
import subprocess
import sys
import tempfile
from pathlib import Path

from bench_node import SECRET, Node, cluster_settings, joined, request, shown, started

TICKWIRE, EXAMPLE = sys.argv[1:3]
RUNS = int(os.environ.get("RUNS", "5"))
LOAD = os.environ.get("LOAD", "--for 7s").split()
SOCKETS = 10_000
TOPICS = 500
CALLS = 300
UPDATES = 50


def example_node(example: str, *settings: str) -> contextlib.AbstractContextManager[Node]:
    return started(EXAMPLE, f"auth.jwt.hs256_secret={SECRET}", *settings, EXAMPLE=example)


def ticker_p99_ms(example: str) -> float:
    with example_node(example) as node:
        p99_ms = node.ticker_p99_ms(TICKWIRE, LOAD)
        states = {row["task"]: row["state"] for row in node.ask(TICKWIRE, "observe", "tasks", "--once")["rows"]}
        assert (states.get("endless") == "blocked") == (example == "benchmark"), states
        return p99_ms


def ticker() -> None:
    runs: dict[str, list[float]] = {"chat": [], "benchmark": []}
    for _ in range(RUNS):
        for example, results in runs.items():
            results.append(ticker_p99_ms(example))
    ratio = statistics.median(runs["benchmark"]) / statistics.median(runs["chat"])
    print(f"p99 of tickers: {shown(runs['chat'], 'ms')}; with an endless loop {shown(runs['benchmark'], 'ms')}; ratio {ratio:.2f}", flush=True)


def calls() -> None:
    with contextlib.ExitStack() as running:
        nodes = [running.enter_context(example_node("benchmark", *own)) for own in cluster_settings(3)]
        arguments = json.dumps({"calls": CALLS, "nodes": len(nodes)})
        command = ["call", "time_calls", arguments, "--node", "n2", "--deadline", "60s"]
        runs = [statistics.quantiles(nodes[2].ask(EXAMPLE, *command, EXAMPLE="benchmark")["nodes"][0]["answer"], n=100) for _ in range(RUNS)]
    p50, p99 = ([run[percent - 1] * 1e3 for run in runs] for percent in (50, 99))
    print(f"call_all on three nodes: p50 {shown(p50, 'ms')}, p99 {shown(p99, 'ms')}", flush=True)


def idle_kib(example: str, prefix: str) -> float:
    """The memory of a joined socket. The first sockets are not counted, because they also create the topics and fill pools."""
    with example_node(example) as node, contextlib.ExitStack() as sockets:
        before = 0
        for number in range(-SOCKETS // 10, SOCKETS):
            if number == 0:
                before = node.memory_bytes()
            sockets.enter_context(joined(node, f"user{number}", f"{prefix}{number % TOPICS}"))
        return (node.memory_bytes() - before) / SOCKETS / 1024


def idle() -> None:
    kinds = {"a ticker": ("chat", "ticker:S"), "a Channel": ("chat", "chat:"), "an AsyncChannel that subscribes": ("quotes", "quote:S")}
    for kind, (example, prefix) in kinds.items():
        print(f"an idle socket with {kind}: {shown([idle_kib(example, prefix) for _ in range(RUNS)], 'KiB')}", flush=True)


def instructions_per_update(prefix: str, sockets: int) -> float:
    """The instructions of the whole node for one update to one socket. Each quote has its own request, so none is merged."""
    settings = [f"auth.jwt.hs256_secret={SECRET}", "auth.publish=open", "runtime.workers=1", "market.stale_after=1h"]
    with contextlib.ExitStack() as running:
        counts = Path(running.enter_context(tempfile.TemporaryDirectory())) / "counts"
        callgrind = ["valgrind", "--tool=callgrind", f"--callgrind-out-file={counts}", EXAMPLE]
        node = running.enter_context(started(callgrind, *settings, EXAMPLE="quotes"))
        clients = [running.enter_context(joined(node, f"user{number}", f"{prefix}EURUSD")) for number in range(sockets)]
        # The first round fills pools and caches.
        for _ in range(2):
            for _ in range(UPDATES):
                request(node.url("http", "/v1/quotes"), b'{"symbol":"EURUSD","bid":"1.08254","ask":"1.08260"}')
                for client in clients:
                    while b'"bid"' not in (received := client.recv(4_096)):
                        assert received, "the node has closed a socket"
            subprocess.run(["vgdb", f"--pid={node.pid}", "--max-invoke-ms=0", "dump"], capture_output=True, check=True)
        return int(re.findall(r"^totals: (\d+)", counts.with_suffix(".2").read_text(), re.MULTILINE)[0]) / UPDATES / sockets


def instructions() -> None:
    for sockets in (30, 300):
        own, built_in = (instructions_per_update(prefix, sockets) for prefix in ("quote:", "ticker:"))
        print(f"an update to one of {sockets} sockets: {own:.0f} instructions, a ticker {built_in:.0f}; ratio {own / built_in:.1f}", flush=True)


for part in (ticker, calls, idle, instructions):
    if os.environ.get("ONLY", "") in part.__name__:
        part()
