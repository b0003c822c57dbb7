"""A NATS server with a leaf node at the end of a slow line, for bench_edge.py."""

import contextlib
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass

from bench_tickers import PATIENCE_S, connected, read_for, received
from slow_line import Line, opened_line


class NatsClient:
    def __init__(self, address: str) -> None:
        self.socket = connected(address)
        self.messages = 0
        self._unread = b""
        self.socket.sendall(b'CONNECT {"verbose":false}\r\n')

    def publish(self, subject: str, payload: str) -> None:
        self.socket.sendall(f"PUB {subject} {len(payload)}\r\n{payload}\r\n".encode())

    def read(self, now: float) -> None:
        *lines, self._unread = (self._unread + received(self.socket)).split(b"\r\n")
        for line in lines:
            assert not line.startswith(b"-ERR"), line
            self.messages += line.startswith(b"MSG ")
            if line == b"PING":
                self.socket.sendall(b"PONG\r\n")


@dataclass
class Leaf:
    line: Line
    publisher: NatsClient
    subscriber: NatsClient


def free_address() -> str:
    with socket.create_server(("127.0.0.1", 0)) as free:
        return f"127.0.0.1:{free.getsockname()[1]}"


@contextlib.contextmanager
def server_with_client(program: str, leafnodes: str) -> Iterator[NatsClient]:
    address = free_address()
    with tempfile.NamedTemporaryFile("w") as config, tempfile.TemporaryFile("w+") as log:
        config.write(f'listen: "{address}"\nleafnodes {{ {leafnodes} }}\n')
        config.flush()
        process = subprocess.Popen([program, "--config", config.name], stderr=log)
        try:
            while True:
                with contextlib.suppress(ConnectionRefusedError):
                    client = NatsClient(address)
                    break
                if process.poll() is not None:
                    log.seek(0)
                    raise RuntimeError(f"NATS has ended; compression needs version 2.10: {log.read()}")
                time.sleep(0.02)
            yield client
        finally:
            process.kill()
            process.wait()


@contextlib.contextmanager
def started_leaf(program: str, compression: str) -> Iterator[Leaf]:
    """Its subscriber gets all that its publisher sends below `ticker`."""
    address = free_address()
    mode = f'compression: "{compression}"'
    with (
        server_with_client(program, f'listen: "{address}", no_advertise: true, {mode}') as publisher,
        opened_line(address) as line,
        server_with_client(program, f'remotes: [{{ url: "nats://{line.address}", {mode} }}]') as subscriber,
    ):
        subscriber.socket.sendall(b"SUB ticker.> 1\r\n")
        deadline = time.monotonic() + PATIENCE_S
        while not subscriber.messages:
            assert time.monotonic() < deadline, "the leaf node gets no messages"
            publisher.publish("ticker.probe", "{}")
            read_for(0.2, [publisher, subscriber])
        yield Leaf(line, publisher, subscriber)
