"""The parts that the benchmarks in this folder share: running nodes, a client, and the format of their results."""

import base64
import contextlib
import hmac
import json
import os
import socket
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

KEY = "key-of-the-benchmark"
SECRET = "secret-of-the-benchmark-0123456789"
ENVIRONMENT = {**os.environ, "TICKWIRE_KEY": KEY}
OPERATOR_KEY = f'{{name="bench",secret="{KEY}",scopes=["publish","admin"]}}'
SETTINGS = [
    *(f"listen.{name}=127.0.0.1:0" for name in ("http", "grpc", "admin")),
    f"auth.key=[{OPERATOR_KEY}]",
    # A benchmark that needs tokens or a store says so in later settings.
    "auth.anonymous.read=true",
    "topics.built_in=market,devices",
    "store.kind=none",
]
# Building one reads all certificates of the system.
OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def request(url: str, body: bytes | None = None) -> bytes:
    headers = {"content-type": "application/json", "x-api-key": KEY}
    with OPENER.open(urllib.request.Request(url, body, headers), timeout=600) as answer:
        return answer.read()


def cpu_seconds(pid: int) -> float:
    user, system = Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()[11:13]
    return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")


@dataclass
class Node:
    pid: int
    addresses: dict[str, str]
    start_ms: float

    def url(self, port: str, path: str = "") -> str:
        return f"http://{self.addresses[port]}{path}"

    def memory_bytes(self) -> int:
        return int(Path(f"/proc/{self.pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")

    def metric(self, name: str) -> float:
        lines = request(self.url("admin", "/metrics")).decode().splitlines()
        return sum(float(line.split()[-1]) for line in lines if line.split("{")[0].split(" ")[0] == name)

    def ask(self, program: str, *arguments: str, **variables: str) -> dict:
        """The JSON of a command that gets the admin port of this node."""
        command = [program, *arguments, "--json", "--admin", self.url("admin")]
        return json.loads(subprocess.run(command, env={**ENVIRONMENT, **variables}, stdout=subprocess.PIPE, check=True).stdout)

    def bench(self, tickwire: str, *arguments: str) -> dict:
        urls = ["--url", f"ws://{self.addresses['http']}/socket", "--grpc", f"grpc://{self.addresses['grpc']}"]
        return self.ask(tickwire, "bench", *arguments, *urls)

    def ticker_p99_ms(self, tickwire: str, load: list[str]) -> float:
        return self.bench(tickwire, "ticker", *load)["delivered"]["coverage"]["p99_us"] / 1e3


@contextlib.contextmanager
def started(program: str | list[str], *settings: str, **variables: str) -> Iterator[Node]:
    """Runs a node until the block ends, and then kills it. `variables` are added to its environment."""
    command = [*([program] if isinstance(program, str) else program), "serve", *(f"--set={setting}" for setting in [*SETTINGS, *settings])]
    with tempfile.NamedTemporaryFile() as log:
        began = time.monotonic()
        process = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=log, env={**os.environ, **variables})
        try:
            while not (ready := [line for line in Path(log.name).read_text().split("\n")[:-1] if '"message":"ready"' in line]):
                if process.poll() is not None:
                    sys.exit(Path(log.name).read_text())
                time.sleep(0.001)
            yield Node(process.pid, json.loads(ready[0]), (time.monotonic() - began) * 1e3)
        finally:
            process.kill()
            process.wait()


def cluster_settings(count: int) -> list[list[str]]:
    """The settings of each node of a cluster."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        seed = f"127.0.0.1:{free.getsockname()[1]}"
    shared = ["cluster.discovery=static", f"cluster.secret={SECRET}", f"cluster.seeds={seed}"]
    return [[f"node.id=n{index}", f"listen.mesh={'127.0.0.1:0' if index else seed}", *shared] for index in range(count)]


def token(user: str, **more_claims: object) -> str:
    def encoded(data: bytes) -> str:
        return base64.urlsafe_b64encode(data).decode().rstrip("=")

    claims = {"sub": user, "allow": ["*"], "exp": int(time.time()) + 3_600, **more_claims}
    signed = ".".join(encoded(json.dumps(part).encode()) for part in ({"alg": "HS256"}, claims))
    return f"{signed}.{encoded(hmac.digest(SECRET.encode(), signed.encode(), 'sha256'))}"


def frame(text: str) -> bytes:
    """A short message of a WebSocket. A mask of zeros leaves the text as it is."""
    return bytes([0x81, 0x80 | len(text), 0, 0, 0, 0]) + text.encode()


def upgrade_request(user_token: str) -> bytes:
    headers = f"Connection: upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: {'A' * 22}=="
    return f"GET /socket/websocket?vsn=2.0.0&token={user_token} HTTP/1.1\r\nHost: 127.0.0.1\r\n{headers}\r\n\r\n".encode()


def joined(node: Node, user: str, topic: str) -> socket.socket:
    """A Phoenix client with a token of its own."""
    host, port = node.addresses["http"].split(":")
    client = socket.create_connection((host, int(port)), timeout=30)
    client.sendall(upgrade_request(token(user)))
    response = client.recv(4_096)
    assert response.startswith(b"HTTP/1.1 101"), response
    client.sendall(frame(json.dumps(["1", "1", topic, "phx_join", {}])))
    reply = client.recv(4_096)
    assert b'"status":"ok"' in reply, reply
    return client


def shown(runs: list[float], unit: str, digits: int = 2) -> str:
    return f"{statistics.median(runs):.{digits}f} {unit} ({min(runs):.{digits}f} to {max(runs):.{digits}f})"
