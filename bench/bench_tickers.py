"""A publisher of quotes and Phoenix clients of tickers, for bench_edge.py. The clients check `n` and `seq` of each update."""

import contextlib
import http.client
import itertools
import json
import selectors
import socket
import time
from collections.abc import Callable, Iterator, Sequence
from typing import Protocol

from bench_node import Node, frame
from slow_line import PROCESSES

PATIENCE_S = 20
TOPICS_PER_SOCKET = 100
BATCHES_PER_SECOND = 100


def connected(address: str) -> socket.socket:
    host, port = address.split(":")
    connection = socket.create_connection((host, int(port)), timeout=PATIENCE_S)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return connection


def received(connection: socket.socket) -> bytes:
    data = connection.recv(1 << 16)
    assert data, "the server has closed the connection"
    return data


def split_frames(data: bytes) -> tuple[list[bytes], bytes]:
    """The complete text messages of a WebSocket, and the remaining bytes."""
    messages = []
    at = 0
    while len(data) - at >= 10:
        start = at + {126: 4, 127: 10}.get(data[at + 1], 2)
        end = start + (int.from_bytes(data[at + 2 : start], "big") if start > at + 2 else data[at + 1])
        if len(data) < end:
            break
        assert data[at] != 0x88, f"the node has closed the socket: {data[start:end]!r}"
        if data[at] == 0x81:
            messages.append(data[start:end])
        at = end
    return messages, data[at:]


class Reader(Protocol):
    socket: socket.socket

    def read(self, now: float) -> None:
        """Takes the bytes that have arrived."""


def read_until(what: str, readers: Sequence[Reader], is_done: Callable[[], bool], patience_s: float = PATIENCE_S) -> None:
    deadline = time.monotonic() + patience_s
    with selectors.DefaultSelector() as selector:
        for reader in readers:
            selector.register(reader.socket, selectors.EVENT_READ, reader)
        while not is_done():
            assert time.monotonic() < deadline, f"waited {patience_s:.0f} s for {what}"
            ready = selector.select(0.02)
            now = time.monotonic()
            for key, _ in ready:
                key.data.read(now)


def read_for(seconds: float, readers: Sequence[Reader]) -> None:
    end = time.monotonic() + seconds
    read_until("the end", readers, lambda: time.monotonic() >= end, seconds + PATIENCE_S)


class Client:
    """One socket. `on_update` gets each update with the time of its arrival."""

    def __init__(self, address: str) -> None:
        self.socket = connected(address)
        self.on_update: Callable[[dict, float], object] = lambda _update, _now: None
        self.seqs: dict[str, int] = {}
        self.stale: set[str] = set()
        self.updates = self.covered = self.lost = self.repeated = self.snapshots = 0
        self._unread = b""
        headers = f"Host: bench\r\nConnection: upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: {'A' * 22}=="
        self.socket.sendall(f"GET /socket/websocket?vsn=2.0.0 HTTP/1.1\r\n{headers}\r\n\r\n".encode())
        response = received(self.socket)
        assert response.startswith(b"HTTP/1.1 101"), response

    def join(self, symbols: list[str]) -> float:
        """Returns the seconds until the last reply has arrived."""
        joins = b"".join(frame(json.dumps(["1", "1", f"ticker:{symbol}", "phx_join", {}])) for symbol in symbols)
        count = len(self.seqs) + len(symbols)
        began = arrived = time.monotonic()
        self.socket.sendall(joins)
        while len(self.seqs) < count:
            data = received(self.socket)
            arrived = time.monotonic()
            self._take(data, arrived)
        return arrived - began

    def read(self, now: float) -> None:
        self._take(received(self.socket), now)

    def _take(self, data: bytes, now: float) -> None:
        messages, self._unread = split_frames(self._unread + data)
        for _, _, topic, event, payload in map(json.loads, messages):
            self._handle(topic, event, payload, now)

    def _handle(self, topic: str, event: str, payload: dict, now: float) -> None:
        if event == "update":
            unexplained = payload["seq"] - self.seqs[topic] - payload.get("n", 1)
            self.lost += max(unexplained, 0)
            self.repeated += max(-unexplained, 0)
            self.updates += 1
            self.covered += payload.get("n", 1)
            self.seqs[topic] = payload["seq"]
            self.on_update(payload, now)
        elif event == "status":
            self._set_status(topic, payload["state"])
        else:
            value = payload.get("response", payload)
            assert value.get("quote"), f"expected a value of {topic}, got {event} {payload}"
            self.snapshots += event == "snapshot"
            self.seqs[topic] = value["seq"]
            self._set_status(topic, value["status"])

    def _set_status(self, topic: str, status: str) -> None:
        if status == "stale":
            self.stale.add(topic)
        else:
            self.stale.discard(topic)


def clients_of(address: str, symbols: list[str]) -> list[Client]:
    """Joins each symbol once, on as many sockets as needed."""
    clients = []
    for first in range(0, len(symbols), TOPICS_PER_SOCKET):
        clients.append(Client(address))
        clients[-1].join(symbols[first : first + TOPICS_PER_SOCKET])
    return clients


def checked_gaps(clients: list[Client]) -> str:
    lost = sum(client.lost for client in clients)
    repeated = sum(client.repeated for client in clients)
    snapshots = sum(client.snapshots for client in clients)
    text = f"{lost} updates lost, {repeated} repeated, {snapshots} snapshots"
    assert lost == repeated == 0, text
    return text


def post_quotes(connection: http.client.HTTPConnection, symbols: list[str], step: int) -> None:
    price = 10_000 + step * 7 % 90
    sides = f'"bid":"{price / 1e4:.4f}","ask":"{(price + 2) / 1e4:.4f}"'
    body = "".join(f'{{"symbol":"{symbol}",{sides}}}\n' for symbol in symbols)
    connection.request("POST", "/v1/quotes", body.encode(), {"content-type": "application/x-ndjson"})
    response = connection.getresponse()
    answer = response.read()
    assert response.status == 202, answer


def publish(core: Node, symbols: list[str], rate: int) -> None:
    """The symbols take turns, on a fixed schedule."""
    connection = http.client.HTTPConnection(core.addresses["http"])
    groups = min(len(symbols), max(1, BATCHES_PER_SECOND // rate))
    began = time.monotonic()
    for batch in itertools.count():
        time.sleep(max(0.0, began + batch / (groups * rate) - time.monotonic()))
        post_quotes(connection, symbols[batch % groups :: groups], batch // groups)


def create_symbols(core: Node, count: int) -> list[str]:
    """Publishes one quote of each."""
    symbols = [f"S{number:04}" for number in range(count)]
    with contextlib.closing(http.client.HTTPConnection(core.addresses["http"])) as connection:
        post_quotes(connection, symbols, -1)
    return symbols


@contextlib.contextmanager
def publishing(core: Node, symbols: list[str], rate: int) -> Iterator[None]:
    """Publishes `rate` quotes a second for each symbol until the block ends."""
    process = PROCESSES.Process(target=publish, args=(core, symbols, rate), daemon=True)
    process.start()
    try:
        yield
        assert process.is_alive(), "the publisher has failed"
    finally:
        process.kill()
        process.join()
