"""Measures what a node spends on each idle connection, and on each symbol whose trades it delivers: bench_connections.py TICKWIRE."""

import json
import socket
import ssl
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable

from bench_day import create_certificates
from bench_node import (
    KEY,
    OPENER,
    SECRET,
    Node,
    cpu_seconds,
    frame,
    joined,
    started,
    token,
    upgrade_request,
)

TICKWIRE = sys.argv[1]
TOKENS = f"auth.jwt.hs256_secret={SECRET}"
# The first connections also pay for memory that all of them share.
WARM_UP = 1_000
CONNECTIONS = 5_000
SYMBOLS = 200
TRADES_EACH = 2_000


def open_websocket(client: socket.socket, user: str) -> None:
    client.sendall(upgrade_request(token(user)))
    assert client.recv(4_096).startswith(b"HTTP/1.1 101")
    client.sendall(frame(json.dumps(["1", "1", "ticker:A", "phx_join", {}])))
    assert b'"status":"ok"' in client.recv(4_096)


def open_event_stream(client: socket.socket, user: str) -> None:
    client.sendall(f"GET /v1/stream?topics=ticker:A&token={token(user)} HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n".encode())
    assert client.recv(4_096).startswith(b"HTTP/1.1 200")


def measure_connections(node: Node, subscribe: Callable[[socket.socket, str], None], tls: ssl.SSLContext | None) -> dict[str, float]:
    host, port = node.addresses["http"].split(":")

    def connect(number: int) -> socket.socket:
        client = socket.create_connection((host, int(port)), timeout=30)
        client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls:
            client = tls.wrap_socket(client, server_hostname=host)
        subscribe(client, f"user-{number}")
        return client

    clients = [connect(number) for number in range(WARM_UP)]
    memory, cpu = node.memory_bytes(), cpu_seconds(node.pid)
    clients += [connect(WARM_UP + number) for number in range(CONNECTIONS)]
    return {
        "kib_each": round((node.memory_bytes() - memory) / CONNECTIONS / 1024, 1),
        "cpu_us_each": round((cpu_seconds(node.pid) - cpu) / CONNECTIONS * 1e6),
    }


def memory_after_trades(*, is_watched: bool) -> int:
    with started(TICKWIRE, TOKENS) as node:
        symbols = [f"S{number}" for number in range(SYMBOLS)]
        clients = [joined(node, symbol, f"trades:{symbol}") for symbol in symbols if is_watched]
        for number in range(TRADES_EACH):
            trades = [{"symbol": symbol, "trade": number, "last": "101.25", "last_size": "100"} for symbol in symbols]
            headers = {"content-type": "application/json", "authorization": f"Bearer {KEY}"}
            OPENER.open(urllib.request.Request(node.url("http", "/v1/quotes"), json.dumps(trades).encode(), headers)).close()
            for client in clients:
                client.recv(65_536)
        return node.memory_bytes()


def main() -> None:
    with started(TICKWIRE) as node:
        time.sleep(1)
        print(json.dumps({"load": "idle process", "mib": node.memory_bytes() >> 20}))

    with tempfile.TemporaryDirectory() as folder:
        context = create_certificates(folder)
        certificate = [f"listen.tls.cert={folder}/node.crt", f"listen.tls.key={folder}/node.key"]
        for name, subscribe in (("websocket", open_websocket), ("event stream", open_event_stream)):
            for tls in (None, context):
                with started(TICKWIRE, TOKENS, *(certificate if tls else [])) as node:
                    print(json.dumps({"load": name, "tls": bool(tls), **measure_connections(node, subscribe, tls)}))

    extra = memory_after_trades(is_watched=True) - memory_after_trades(is_watched=False)
    print(json.dumps({"load": "watched trades", "kib_each": extra // SYMBOLS // 1024}))


if __name__ == "__main__":
    main()
