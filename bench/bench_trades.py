"""Measures the topic of trades: bench_trades.py TICKWIRE. The latency includes the time of the clients, which are Python.

RUNS=5 is the number of runs, and ONLY=latency or stall selects one part.
"""

import contextlib
import json
import multiprocessing
import os
import selectors
import socket
import statistics
import sys
import time
from collections.abc import Iterator

from bench_node import started

TICKWIRE = sys.argv[1]
RUNS = int(os.environ.get("RUNS", "5"))
SOCKETS = 100
# The busiest recorded second of one symbol.
RATE = 1_649
SECONDS = 7
BATCH_MAX = 800
STALL_SECONDS = 25
STALLED_SYMBOLS = 12
PROCESSES = multiprocessing.get_context("fork")


@contextlib.contextmanager
def open_node() -> Iterator[tuple[str, int]]:
    """Runs a node that needs no key until the block ends, and yields its HTTP address."""
    with started(TICKWIRE, "auth.publish=open") as node:
        host, port = node.addresses["http"].split(":")
        yield host, int(port)


class Reader:
    """A Phoenix client that checks `n` and `seq` of each message."""

    def __init__(self, address: tuple[str, int], symbols: list[str]) -> None:
        self.socket = socket.create_connection(address, timeout=30)
        self.unread = b""
        self.counted = {f"trades:{symbol}": 0 for symbol in symbols}
        headers = f"Host: bench\r\nConnection: upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: {'A' * 22}=="
        self.socket.sendall(f"GET /socket/websocket?vsn=2.0.0 HTTP/1.1\r\n{headers}\r\n\r\n".encode())
        assert self.socket.recv(4_096).startswith(b"HTTP/1.1 101")
        for topic in self.counted:
            join = json.dumps(["1", "1", topic, "phx_join", {}]).encode()
            # A mask of zeros leaves the text as it is.
            self.socket.sendall(bytes([0x81, 0x80 | len(join), 0, 0, 0, 0]) + join)
            assert b'"status":"ok"' in self.socket.recv(4_096)

    def frames(self) -> Iterator[bytes]:
        """The complete text frames after one read."""
        data = self.socket.recv(1 << 20)
        assert data, "the node has closed the socket"
        self.unread += data
        while len(self.unread) >= 10:
            start = {126: 4, 127: 10}.get(self.unread[1], 2)
            end = start + (int.from_bytes(self.unread[2:start], "big") if start > 2 else self.unread[1])
            if len(self.unread) < end:
                return
            frame, self.unread = self.unread[:end], self.unread[end:]
            assert frame[0] != 0x88, f"the node has closed the socket: {frame!r}"
            if frame[0] == 0x81:
                yield frame[start:]

    def read(self) -> list[dict]:
        """The trades after one read."""
        trades = []
        for frame in self.frames():
            _, _, topic, _, payload = json.loads(frame)
            self.counted[topic] += payload["n"]
            assert self.counted[topic] == payload["seq"], payload
            trades += payload["trades"]
        return trades


def publish(address: tuple[str, int], symbols: list[str], seconds: int, batch: int) -> None:
    """Sends the trades of each symbol on a fixed schedule. The time of a trade is when it is due. A late request has all trades that are due."""
    with socket.create_connection(address) as http:
        http.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        start = time.time()
        first = 0
        while first < RATE * seconds:
            time.sleep(max(0.0, start + (first + batch - 1) / RATE - time.time()))
            due = max(batch, min(int((time.time() - start) * RATE) + 1 - first, BATCH_MAX))
            numbers = range(first, min(first + due, RATE * seconds))
            first = numbers.stop
            values = [f'"trade":{it},"last":"61000.01","last_size":"0.00100","side":"buy","ts":{int((start + it / RATE) * 1e6)}' for it in numbers]
            body = "".join(f'{{"symbol":"{symbol}",{trade}}}\n' for symbol in symbols for trade in values)
            head = f"POST /v1/quotes HTTP/1.1\r\nHost: bench\r\nContent-Type: application/x-ndjson\r\nContent-Length: {len(body)}"
            http.sendall(f"{head}\r\n\r\n{body}".encode())
            response = b""
            while not response.rstrip().endswith(b"}"):
                response += http.recv(4_096)
            assert response.startswith(b"HTTP/1.1 202"), response


def discard(readers: list[Reader], last_seq: int) -> None:
    """Empties sockets now and then, which costs little processor time, until each has the last trade."""
    os.nice(19)
    while readers:
        time.sleep(0.05)
        readers = [reader for reader in readers if f'"seq":{last_seq},'.encode() not in reader.socket.recv(1 << 20)[-64:]]


def latency_ms() -> list[float]:
    """The percentiles of one run. Only the first and the last socket are timed, because Python cannot read all messages of the others in time."""
    with open_node() as address:
        readers = [Reader(address, ["A"]) for _ in range(SOCKETS)]
        timed = selectors.DefaultSelector()
        for reader in (readers[0], readers[-1]):
            timed.register(reader.socket, selectors.EVENT_READ, reader)
        others = [
            PROCESSES.Process(target=discard, args=(readers[1:-1], RATE * SECONDS), daemon=True),
            PROCESSES.Process(target=publish, args=(address, ["A"], SECONDS, 1), daemon=True),
        ]
        for process in others:
            process.start()
        delays: list[float] = []
        while len(delays) < 2 * RATE * SECONDS:
            ready = timed.select(30)
            assert ready, "trades are missing"
            now_ms = time.time() * 1e3
            delays += [now_ms - trade["ts"] / 1e3 for key, _ in ready for trade in key.data.read()]
        for process in others:
            process.join()
            assert process.exitcode == 0
        # The first second warms the node up.
        return statistics.quantiles(delays[2 * RATE :], n=100)


def latency() -> None:
    runs = [latency_ms() for _ in range(RUNS)]
    for percent in (50, 99):
        values = [run[percent - 1] for run in runs]
        spread = f"{min(values):.2f} to {max(values):.2f}"
        print(f"p{percent} of {RATE} trades/s on {SOCKETS} sockets: {statistics.median(values):.2f} ms ({spread})", flush=True)


def stall() -> None:
    with open_node() as address:
        symbols = [f"S{number}" for number in range(STALLED_SYMBOLS)]
        reader = Reader(address, symbols)
        publish(address, symbols, STALL_SECONDS, BATCH_MAX)
        listed = 0
        while min(reader.counted.values()) < RATE * STALL_SECONDS:
            listed += len(reader.read())
        print(f"a reader that stalls for {STALL_SECONDS} s stays open: n counts {sum(reader.counted.values())} trades, {listed} are listed")


for part in (latency, stall):
    if os.environ.get("ONLY", "") in part.__name__:
        part()
