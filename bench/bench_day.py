#!/usr/bin/env python3
"""Measures a broker's day on three nodes, and prints the figures as JSON. bench/README.md describes both.

It fails if a record is rejected, a screen loses an update or its connection, or updates with a `max_rate` are too old.
"""

import argparse
import contextlib
import gc
import json
import os
import ssl
import subprocess
import sys
import tempfile
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from bench_node import SECRET, Node, cluster_settings, cpu_seconds, request, started
from day_feeds import FEEDS, Feed, Publisher, now_us, record
from day_screens import PATIENCE_S, Screens, Tally
from slow_line import PROCESSES

NODES = 3


@dataclass
class Load:
    screens: int
    seconds: float
    symbols: range = range(10_000)
    records_per_second: int = 5_500
    warm_up_s: float = 15


SMOKE_TEST = Load(screens=6, seconds=3, symbols=range(200), records_per_second=110, warm_up_s=0)


def create_certificates(folder: str) -> ssl.SSLContext:
    """Returns the context of a client that trusts them."""
    common = "openssl req -x509 -config /dev/null -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256"
    authority = "-subj /CN=ca -keyout ca.key -out ca.crt -addext basicConstraints=critical,CA:true"
    node = "-subj /CN=node -keyout node.key -out node.crt -CA ca.crt -CAkey ca.key -addext subjectAltName=IP:127.0.0.1"
    for arguments in (authority, node):
        subprocess.run(f"{common} {arguments}".split(), cwd=folder, capture_output=True, check=True)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.load_verify_locations(f"{folder}/ca.crt")
    return tls


def start_nodes(tickwire: str, folder: str, running: contextlib.ExitStack) -> list[Node]:
    common = [
        *(f"{section}.tls.cert={folder}/node.crt" for section in ("listen", "cluster")),
        *(f"{section}.tls.key={folder}/node.key" for section in ("listen", "cluster")),
        f"cluster.tls.ca={folder}/ca.crt",
        f"auth.jwt.hs256_secret={SECRET}",
        "auth.anonymous.read=false",
        'channel=[{pattern="ticker:*",kind="ticker",join="token"}]',
        "store.kind=embedded",
    ]
    nodes = []
    for index, settings in enumerate(cluster_settings(NODES)):
        paths = [f"{part}.path={folder}/{part}-{index}" for part in ("store", "tick_log")]
        nodes.append(running.enter_context(started(tickwire, *settings, *common, *paths)))
    deadline = time.monotonic() + PATIENCE_S
    while not all(map(has_all_peers, nodes)):
        assert time.monotonic() < deadline, "the nodes have not formed a cluster"
        time.sleep(0.1)
    return nodes


def has_all_peers(node: Node) -> bool:
    members = json.loads(request(node.url("admin", "/cluster")))["members"]
    return sum(member["state"] == "ready" and bool(member.get("link")) for member in members) == NODES - 1


def counters(nodes: list[Node], feeds: list[Feed], own_pids: list[int]) -> dict[str, float]:
    """Each counter has the name of its rate in the report."""
    return {
        "cores": sum(cpu_seconds(node.pid) for node in nodes),
        "bench_cores": sum(map(cpu_seconds, own_pids)),
        "requests_s": sum(feed.requests.value for feed in feeds),
        "disk_bytes_s": sum(int(Path(f"/proc/{node.pid}/io").read_text().split("write_bytes:")[1].split()[0]) for node in nodes),
        "socket_writes_s": sum(node.metric("tickwire_socket_writes_total") for node in nodes),
    }


def percentiles_ms(histogram: Counter) -> dict[str, float]:
    tenths = sorted(histogram.elements())
    return {f"p{percent}": tenths[len(tenths) * percent // 100] / 10 for percent in (50, 99) if tenths}


def measure(load: Load, nodes: list[Node], tls: ssl.SSLContext) -> dict:
    addresses = [node.addresses["http"] for node in nodes]
    first_ts = now_us()
    Publisher(addresses, tls).publish([record(symbol, first_ts, is_trade=kind) for symbol in load.symbols for kind in (False, True)])
    start_us = PROCESSES.RawValue("q")
    end_us = PROCESSES.RawValue("q", sys.maxsize)
    rate = load.records_per_second / FEEDS
    feeds = [Feed(load.symbols[first::FEEDS], rate, start_us, end_us, PROCESSES.RawValue("q")) for first in range(FEEDS)]
    processes = [PROCESSES.Process(target=feed.run, args=(addresses, tls), daemon=True) for feed in feeds]
    # A process that is forked later would keep the sockets of the screens open.
    for process in processes:
        process.start()
    own_pids = [os.getpid(), *(process.pid for process in processes if process.pid)]

    screens = Screens(load.screens, load.symbols, addresses, tls)
    start_us.value = now_us()
    screens.watch(load.warm_up_s)
    began_us = now_us()
    # The screens must go on reading while the nodes collect their metrics.
    with ThreadPoolExecutor() as background:
        before = background.submit(counters, nodes, feeds, own_pids)
        screens.watch(load.seconds)
    window_us = range(began_us, now_us())
    seconds = len(window_us) / 1e6
    report: dict = {name: round((value - before.result()[name]) / seconds, 2) for name, value in counters(nodes, feeds, own_pids).items()}
    report["memory_mib"] = sum(node.memory_bytes() for node in nodes) >> 20

    # A feed prepares its next batch ahead of time, so the end must be later than that.
    end_us.value = now_us() + 1_000_000
    screens.read_until("the end of the feeds", lambda: not any(process.is_alive() for process in processes))
    assert not any(process.exitcode for process in processes), "a feed has failed"
    tally = Tally(window_us, [[first_ts] for _ in load.symbols])
    for due_us, symbols in (batch for feed in feeds for batch in feed.batches()):
        for ts, symbol in enumerate(symbols, due_us):
            tally.published[symbol].append(ts)
    screens.check(tally)
    report["messages_s"] = round(tally.messages / seconds)
    for name, histograms in (("age_ms", tally.ages), ("wait_ms", tally.waits)):
        report[name] = {interval: percentiles_ms(histogram) for interval, histogram in histograms.items()}
    return report


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("tickwire")
    parser.add_argument("--screens", type=int, default=2_000)
    parser.add_argument("--seconds", type=float, default=60)
    parser.add_argument("--smoke-test", action="store_true", help="run a tiny load, and check everything but the speed")
    options = parser.parse_args()
    if options.screens < 1 or options.seconds < 2:
        parser.error("a run needs at least 1 screen and 2 seconds")
    load = SMOKE_TEST if options.smoke_test else Load(options.screens, options.seconds)
    # Its pauses would count as latency.
    gc.disable()
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as running:
        tls = create_certificates(folder)
        report = measure(load, start_nodes(options.tickwire, folder, running), tls)
    print(json.dumps({"screens": load.screens, **report}))
    for interval_ms, age in report["age_ms"].items():
        limit_ms = 1.25 * interval_ms + 50
        if interval_ms and not options.smoke_test and not (age and age["p99"] <= limit_ms):
            sys.exit(f"with a max_rate of {interval_ms} ms, expected 99 % of the updates to be at most {limit_ms} ms old, got {age}")


if __name__ == "__main__":
    main()
