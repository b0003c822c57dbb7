"""The parts that the benchmarks in this folder share: a running node, and the format of their results."""

import contextlib
import json
import os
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
ENVIRONMENT = {**os.environ, "TICKWIRE_KEY": KEY}
SETTINGS = [
    *(f"listen.{name}=127.0.0.1:0" for name in ("http", "grpc", "admin")),
    f'auth.key=[{{name="bench",secret="{KEY}",scopes=["publish","admin"]}}]',
]


def request(url: str, body: bytes | None = None) -> bytes:
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(urllib.request.Request(url, body, {"content-type": "application/json"}), timeout=600) as answer:
        return answer.read()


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

    def ticker_p99_ms(self, tickwire: str, load: list[str]) -> float:
        urls = ["--url", f"ws://{self.addresses['http']}/socket", "--grpc", f"grpc://{self.addresses['grpc']}"]
        return self.ask(tickwire, "bench", "ticker", *urls, *load)["delivered"]["coverage"]["p99_us"] / 1e3


@contextlib.contextmanager
def started(program: str, *settings: str, **variables: str) -> Iterator[Node]:
    """Runs a node until the block ends, and then kills it. `variables` are added to its environment."""
    command = [program, "serve", *(f"--set={setting}" for setting in [*SETTINGS, *settings])]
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


def shown(runs: list[float], unit: str, digits: int = 2) -> str:
    return f"{statistics.median(runs):.{digits}f} {unit} ({min(runs):.{digits}f} to {max(runs):.{digits}f})"
