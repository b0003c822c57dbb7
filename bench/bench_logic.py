"""Measures scripts: bench_logic.py TICKWIRE. Runs with and without the code take turns.

RUNS=5 is the number of runs, ONLY=ticker, guard, loop, ingest, index or push selects one part, and LOAD has the flags of `tickwire bench ticker`.
"""

import contextlib
import json
import os
import socket
import statistics
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from bench_node import (
    SECRET,
    Node,
    cluster_settings,
    frame,
    joined,
    request,
    shown,
    started,
)

TICKWIRE = sys.argv[1]
RUNS = int(os.environ.get("RUNS", "5"))
LOAD = os.environ.get("LOAD", "--for 7s").split()
MESSAGES = 2_000
CALL_TIME_MS = 5
WORDS = (Path(__file__).parent.parent / "examples/logic/words.luau").read_text()
ENDLESS = 'return { symbols = {"*"}, quote = function() while true do end end }'
RANGES = 'return { symbols = {"*"}, quote = function(quote) if quote.high - quote.low > decimal(1000000) then log(quote.symbol) end end }'
MEMBERS = 500
CHANGES = 1_000
INDEX = """local from = {} for member = 1, %d do from[member] = "S" .. member end
local sum, bids = decimal(0), table.create(#from, 0)
return { derive = { INDEX = { from = from, value = function(...)
  %s
  return {bid = sum, ask = sum}
end } } }"""
SUMS = {
    "weighted sum": "sum = decimal(0) for weight, it in {...} do sum += it.bid * weight end",
    "running sum": """for weight, it in {...} do
      if not rawequal(it.bid, bids[weight]) then sum += (it.bid - bids[weight]) * weight bids[weight] = it.bid end
    end""",
}
ROOMS = (
    'channel=[{pattern="room:plain",kind="room",broadcast=["shout"],echo=["shout"]},'
    '{pattern="room:guarded",kind="room",broadcast=["shout"],echo=["shout"],logic="script"}]'
)


def room_node(*settings: str) -> contextlib.AbstractContextManager[Node]:
    return started(TICKWIRE, f"auth.jwt.hs256_secret={SECRET}", ROOMS, *settings)


def push(node: Node, script: str) -> dict:
    with tempfile.NamedTemporaryFile("w", suffix=".luau") as file:
        file.write(script)
        file.flush()
        return node.ask(TICKWIRE, "logic", "push", file.name, "--name", "script")


def compare(what: str, unit: str, script: str, measure: Callable[[Node], float]) -> None:
    """Runs without and with the script take turns, each on a new node."""
    runs: dict[str, list[float]] = {"": [], script: []}
    for _ in range(RUNS):
        for pushed, results in runs.items():
            with started(TICKWIRE) as node:
                if pushed:
                    push(node, pushed)
                results.append(measure(node))
                assert (node.metric("tickwire_logic_calls_total") > 0) == bool(pushed)
    ratio = statistics.median(runs[script]) / statistics.median(runs[""])
    print(f"{what}: {shown(runs[''], unit)}; with the script {shown(runs[script], unit)}; ratio {ratio:.2f}", flush=True)


def ticker() -> None:
    compare("p99 of tickers beside an endless loop", "ms", ENDLESS, lambda node: node.ticker_p99_ms(TICKWIRE, LOAD))


def ingest() -> None:
    def millions(node: Node) -> float:
        return node.bench(TICKWIRE, "ingest", "--for", "5s")["ingest"]["per_second"] / 1e6

    compare("ingest with a hook for all symbols", "million quotes/s", RANGES, millions)


def change_members(node: Node, numbers: range, calls: int) -> float:
    """Publishes a quote for each number. Returns the time of all calls in seconds, as soon as there are so many."""
    quotes = [{"symbol": f"S{it % MEMBERS + 1}", "bid": f"{100 + it}.25", "ask": f"{100 + it}.75", "ts": 1_700_000_000_000_000 + it} for it in numbers]
    request(node.url("http", "/v1/quotes"), json.dumps(quotes).encode())
    while node.metric("tickwire_logic_effects_total") < calls:
        assert node.metric("tickwire_dropped_total") == 0
        time.sleep(0.2)
    return node.metric("tickwire_logic_call_seconds_sum")


def index() -> None:
    for name, body in SUMS.items():
        costs = []
        for _ in range(RUNS):
            with started(TICKWIRE, "auth.publish=open", "logic.cpu=2.0", "logic.call_time=1s") as node:
                push(node, INDEX % (MEMBERS, body))
                before = change_members(node, range(MEMBERS), 1)
                costs.append((change_members(node, range(MEMBERS, MEMBERS + CHANGES), 1 + CHANGES) - before) / CHANGES * 1e3)
        print(f"the call for a changed input of a {name} of {MEMBERS} symbols: {shown(costs, 'ms')}", flush=True)


def round_trip_us(client: socket.socket, topic: str, expected: bytes) -> float:
    """The time until the sender has the reply."""
    message = frame(json.dumps(["1", "2", topic, "shout", {"body": "this is no spam"}]))
    began = time.perf_counter()
    client.sendall(message)
    reply = client.recv(4_096)
    took = time.perf_counter() - began
    assert expected in reply, reply
    return took * 1e6


def guard() -> None:
    with room_node() as node:
        push(node, WORDS)
        rooms = [(joined(node, "ann", topic), topic, body) for topic, body in [("room:plain", b"spam"), ("room:guarded", b"***")]]
        medians = []
        for _ in range(RUNS):
            pairs = [[round_trip_us(*room) for room in rooms] for _ in range(MESSAGES)]
            medians.append([statistics.median(times) for times in zip(*pairs)])
        call_us = 1e6 * node.metric("tickwire_logic_call_seconds_sum") / node.metric("tickwire_logic_call_seconds_count")
    plain, added = [run[0] for run in medians], [run[1] - run[0] for run in medians]
    print(f"p50 of a message in a room: {shown(plain, 'µs', 0)}; words.luau adds {shown(added, 'µs', 0)}, and its call takes {call_us:.0f} µs", flush=True)


def loop() -> None:
    late = []
    with room_node() as node:
        for run in range(4 * RUNS):
            # A new version has no pause.
            push(node, f"return {{ message = function() while {run} do end end }}")
            with joined(node, f"user{run}", "room:guarded") as client:
                late.append(round_trip_us(client, "room:guarded", b"logic_failed") / 1e3 - CALL_TIME_MS)
            time.sleep(0.1)
    print(f"the client of an endless loop has its answer after logic.call_time and {shown(late, 'ms')}", flush=True)


def pushes() -> None:
    def timed_ms(change: Callable[[], dict]) -> float:
        began = time.perf_counter()
        assert change()["nodes"] == 3
        return (time.perf_counter() - began) * 1e3

    with contextlib.ExitStack() as running:
        nodes = [running.enter_context(room_node(*own)) for own in cluster_settings(3)]
        time.sleep(2)
        scripts = [f"{WORDS}-- {run}" for run in range(4 * RUNS)]
        pushed = [timed_ms(lambda: push(nodes[1], scripts.pop())) for _ in range(4 * RUNS)]
        returned = [timed_ms(lambda: nodes[2].ask(TICKWIRE, "logic", "back", "script")) for _ in range(RUNS)]
    print(f"until three nodes run a change: push {shown(pushed, 'ms', 0)}; back {shown(returned, 'ms', 0)}", flush=True)


for part in (ticker, guard, loop, ingest, index, pushes):
    if os.environ.get("ONLY", "") in part.__name__:
        part()
