"""Measures order books: bench_books.py TICKWIRE. The age of views includes the time of the clients, which are Python.

RUNS=3 is the number of runs, and DURATION=10 the seconds of one. ONLY=levels, age or stall selects one part.
"""

import contextlib
import http.client
import itertools
import json
import multiprocessing
import os
import random
import re
import resource
import selectors
import socket
import statistics
import sys
import time
from collections.abc import Iterator

from bench_node import (
    KEY,
    SECRET,
    Node,
    cluster_settings,
    cpu_seconds,
    joined,
    shown,
    started,
)

TICKWIRE = sys.argv[1]
RUNS = int(os.environ.get("RUNS", "3"))
SECONDS = int(os.environ.get("DURATION", "10"))
SYMBOLS = [f"S{number}" for number in range(10)]
BOOK_LEVELS = 1_000
DELTA_LEVELS = 20
SOCKETS = 1_000
DELTAS_PER_SECOND = 100
STALL_SECONDS = 25
# The clients have tokens, and send no heartbeats.
FOR_CLIENTS = [f"auth.jwt.hs256_secret={SECRET}", 'socket=[{path="/socket",idle_timeout="1h"}]']
BOOK_SEQ = re.compile(rb'"book_seq":(\d+),')


def sides(distances: list[int], removed: float) -> str:
    """The members `bids` and `asks`, with levels at these distances from the best prices."""

    def level(cents: int) -> list[str]:
        return [f"{cents / 100:.2f}", f"{0 if random.random() < removed else random.uniform(0.001, 9):.5f}"]

    both = {"bids": [level(6_180_000 - it) for it in distances], "asks": [level(6_180_001 + it) for it in distances]}
    return json.dumps(both, separators=(",", ":"))[1:-1]


class Publisher:
    """Sends the books of all symbols. Most changes are near the best prices, and a quarter of them removes a level."""

    def __init__(self, node: Node) -> None:
        random.seed(1)
        self.http = http.client.HTTPConnection(node.addresses["http"])
        self.seq = 0
        distances = ([0, *(int(BOOK_LEVELS * random.random() ** 3) for _ in range(DELTA_LEVELS // 2 - 1))] for _ in range(997))
        self.changes = itertools.cycle([sides(it, removed=0.25) for it in distances])
        self.send("snapshot", itertools.repeat(sides(list(range(BOOK_LEVELS)), removed=0)), 1)

    def send(self, kind: str, contents: Iterator[str], records: int) -> None:
        """One request with this many records of each symbol."""
        numbers = range(self.seq, self.seq + records)
        self.seq += records
        body = "".join(f'{{"symbol":"{symbol}","book":"{kind}","book_seq":{seq},{next(contents)}}}\n' for seq in numbers for symbol in SYMBOLS)
        self.http.request("POST", "/v1/quotes", body, {"content-type": "application/x-ndjson", "x-api-key": KEY})
        report = json.load(self.http.getresponse())
        assert report["accepted"] == records * len(SYMBOLS), report

    def follow_schedule(self, start: float, seconds: int) -> None:
        """The delta with the number N is due N intervals after `start`. A late request has all deltas that are due."""
        while self.seq <= seconds * DELTAS_PER_SECOND:
            time.sleep(max(0.0, start + self.seq / DELTAS_PER_SECOND - time.monotonic()))
            due = int((time.monotonic() - start) * DELTAS_PER_SECOND) + 1 - self.seq
            self.send("delta", self.changes, min(max(due, 1), DELTAS_PER_SECOND))


def million_levels_per_cpu_second() -> float:
    with started(TICKWIRE) as node:
        publisher = Publisher(node)
        before = cpu_seconds(node.pid)
        end = time.monotonic() + SECONDS
        while time.monotonic() < end:
            publisher.send("delta", publisher.changes, 20)
        return (publisher.seq - 1) * len(SYMBOLS) * DELTA_LEVELS / (cpu_seconds(node.pid) - before) / 1e6


def levels() -> None:
    runs = [million_levels_per_cpu_second() for _ in range(RUNS)]
    print(f"levels per CPU second from NDJSON, {DELTA_LEVELS} in a delta: {shown(runs, 'million')}", flush=True)


def newest_seq(client: socket.socket, known: int) -> int:
    data = client.recv(1 << 16)
    assert data, "the node has closed the socket"
    return max(map(int, BOOK_SEQ.findall(data)), default=known)


def ages_ms(clients: list[socket.socket], start: float) -> list[float]:
    """The age of each view at its oldest: from the time when its last delta was due until the next view arrives."""
    selector = selectors.DefaultSelector()
    for index, client in enumerate(clients):
        selector.register(client, selectors.EVENT_READ, index)
    shown_seq = [0] * len(clients)
    ages = []
    while selector.get_map():
        ready = selector.select(30)
        assert ready, "views are missing"
        for index in (key.data for key, _ in ready):
            before = shown_seq[index]
            shown_seq[index] = newest_seq(clients[index], before)
            # The first second warms the nodes up.
            if shown_seq[index] > before >= DELTAS_PER_SECOND:
                ages.append((time.monotonic() - start - before / DELTAS_PER_SECOND) * 1e3)
            if shown_seq[index] >= SECONDS * DELTAS_PER_SECOND:
                selector.unregister(clients[index])
    return ages


def age_percentiles() -> list[float]:
    with contextlib.ExitStack() as stack:
        nodes = [stack.enter_context(started(TICKWIRE, *FOR_CLIENTS, *settings)) for settings in cluster_settings(3)]
        while any(node.metric("tickwire_cluster_members") < len(nodes) for node in nodes):
            time.sleep(0.1)
        topics = zip(range(SOCKETS), itertools.cycle(SYMBOLS))
        clients = [stack.enter_context(joined(nodes[1], f"user-{number}", f"book:{symbol}")) for number, symbol in topics]
        publisher = Publisher(nodes[0])
        start = time.monotonic()
        process = multiprocessing.get_context("fork").Process(target=publisher.follow_schedule, args=(start, SECONDS), daemon=True)
        process.start()
        ages = ages_ms(clients, start)
        process.join()
        return statistics.quantiles(ages, n=100)


def age() -> None:
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    runs = [age_percentiles() for _ in range(RUNS)]
    for percent in (50, 99):
        print(f"p{percent} of the age at which {SOCKETS} sockets replace a view: {shown([run[percent - 1] for run in runs], 'ms', 0)}", flush=True)


def stall() -> None:
    with started(TICKWIRE, *FOR_CLIENTS) as node, joined(node, "slow", f"book:{SYMBOLS[0]}@100") as client:
        publisher = Publisher(node)
        publisher.follow_schedule(time.monotonic(), STALL_SECONDS)
        received = b""
        while f'"book_seq":{publisher.seq - 1},'.encode() not in received:
            data = client.recv(1 << 20)
            assert data, "the node has closed the socket"
            received += data
        print(f"a reader that stalls for {STALL_SECONDS} s stays open, and has the newest view after {len(BOOK_SEQ.findall(received))} views")


for part in (levels, age, stall):
    if os.environ.get("ONLY", "") in part.__name__:
        part()
