"""The nodes of bench_market.py: with TLS and tokens, and with no store, their own stores or PostgreSQL."""

import contextlib
import http.client
import json
import os
import signal
import subprocess
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from bench_day import create_certificates
from bench_node import (
    KEY,
    SECRET,
    Node,
    cluster_settings,
    cpu_seconds,
    frame,
    request,
    started,
    token,
    upgrade_request,
)
from postgres_server import postgres_server

PATIENCE_S = 600
RECORDS_PER_REQUEST = 2_000

# The queues of bars drop what exceeds several times this.
QUEUED_RECORDS_MAX = 20_000


def wait_until(what: str, is_done: Callable[[], bool]) -> None:
    began = time.monotonic()
    while not is_done():
        waited = time.monotonic() - began
        assert waited < PATIENCE_S, f"waited in vain for {what}"
        time.sleep(0.05 + waited / 20)


def has_ended(node: Node) -> bool:
    return Path(f"/proc/{node.pid}/stat").read_text().rsplit(")", 1)[1].split()[0] == "Z"


@dataclass
class Layout:
    nodes: int
    store: str
    memory: str = "1GiB"


class Cluster:
    """Its nodes are killed when `running` ends."""

    def __init__(self, tickwire: str, layout: Layout, folder: str, running: contextlib.ExitStack) -> None:
        self.tickwire = tickwire
        self.layout = layout
        self.folder = folder
        self.nodes: dict[int, Node] = {}

        self._running = running
        self._tls = create_certificates(folder)
        self._token = token("reader")
        self._own_settings = cluster_settings(layout.nodes)
        self._database = running.enter_context(postgres_server(folder)) if layout.store == "postgres" else None
        self._connections: dict[int, http.client.HTTPSConnection] = {}
        self._ended_cpu_s = 0.0
        self._requests = 0
        self._unchecked_records = 0

    def _settings(self, index: int) -> list[str]:
        settings = [
            *(f"{section}.tls.{name}={self.folder}/node.{ending}" for section in ("listen", "cluster") for name, ending in (("cert", "crt"), ("key", "key"))),
            f"cluster.tls.ca={self.folder}/ca.crt",
            f"cluster.expect={self.layout.nodes}",
            f"auth.jwt.hs256_secret={SECRET}",
            "auth.anonymous.read=false",
            'channel=[{pattern="ticker:*",kind="ticker",join="token"}]',
            f"limits.memory={self.layout.memory}",
            "market.attract_max=0",
            # A replay fills these buffers at once. They are small, so that the cost of the symbols shows.
            "market.ring_bytes=4MiB",
            "trades.memory=16MiB",
            "trades.remembered_min=100",
            "trades.remembered_max=100",
            "drain.delay=0s",
            "drain.spread=100ms",
            *self._own_settings[index],
        ]
        if self.layout.store == "none":
            return settings

        place = f"store.url={self._database.url}" if self._database else f"store.path={self.folder}/store-{index}"
        return [*settings, f"store.kind={self.layout.store}", place, "bars.keep_1s=3650d", "bars.keep_5s=3650d"]

    def _connection_to(self, node: Node) -> http.client.HTTPSConnection:
        host, port = node.addresses["http"].split(":")
        return http.client.HTTPSConnection(host, int(port), context=self._tls, timeout=PATIENCE_S)

    def start(self) -> None:
        """Starts the nodes that do not run, and waits for the cluster."""
        for index in sorted(set(range(self.layout.nodes)) - set(self.nodes)):
            node = self._running.enter_context(started(self.tickwire, *self._settings(index)))
            self.nodes[index] = node
            self._connections[index] = self._connection_to(node)

        def knows_all(node: Node) -> bool:
            view = json.loads(request(node.url("admin", "/cluster")))
            ready = sum(member["state"] == "ready" for member in view["members"])
            return ready == self.layout.nodes and view["settled"]

        wait_until("the cluster", lambda: all(map(knows_all, self.nodes.values())))

    def stop(self, *indexes: int) -> None:
        """Lets these nodes drain, or else all."""
        stopping = [self.nodes.pop(index) for index in indexes or list(self.nodes)]
        for node in stopping:
            os.kill(node.pid, signal.SIGTERM)

        wait_until("the end of the nodes", lambda: all(map(has_ended, stopping)))
        self._ended_cpu_s += sum(cpu_seconds(node.pid) for node in stopping)

    def _ask(self, method: str, path: str, body: str | None, headers: dict[str, str]) -> dict:
        """Sends each request to the next node, as a load balancer would."""
        self._requests += 1
        connection = self._connections[list(self.nodes)[self._requests % len(self.nodes)]]
        try:
            connection.request(method, path, body, headers)
            response = connection.getresponse()
        except (OSError, http.client.HTTPException):
            # A node closes idle connections.
            connection.close()
            connection.request(method, path, body, headers)
            response = connection.getresponse()
        return json.loads(response.read())

    def get(self, path: str) -> dict:
        return self._ask("GET", path, None, {"authorization": f"Bearer {self._token}"})

    def get_apart(self, path: str) -> dict:
        """The same on a connection of its own, for another thread."""
        with contextlib.closing(self._connection_to(self.nodes[0])) as connection:
            connection.request("GET", path, None, {"authorization": f"Bearer {self._token}"})
            return json.loads(connection.getresponse().read())

    def follow(self, topics: list[str]) -> None:
        """Joins topics on one socket, which then stays open and unread."""
        connection = self._running.enter_context(contextlib.closing(self._connection_to(self.nodes[0])))
        connection.connect()
        client = connection.sock
        client.sendall(upgrade_request(self._token))
        assert client.recv(4_096).startswith(b"HTTP/1.1 101")

        for topic in topics:
            client.sendall(frame(json.dumps(["1", "1", topic, "phx_join", {}])))
            received = b""
            while f'"{topic}","phx_reply",{{"status":"ok"'.encode() not in received:
                chunk = client.recv(65_536)
                received += chunk
                assert chunk and b'"status":"error"' not in received, received

    def publish(self, records: list[str]) -> None:
        """Sends records as fast as bars are built and saved."""
        headers = {"authorization": f"Bearer {KEY}", "content-type": "application/x-ndjson"}
        for first in range(0, len(records), RECORDS_PER_REQUEST):
            batch = records[first : first + RECORDS_PER_REQUEST]
            report = self._ask("POST", "/v1/quotes", "\n".join(batch), headers)
            assert report.get("rejected_total") == 0, str(report)[:1_000]

            self._unchecked_records += len(batch)
            if self._unchecked_records >= QUEUED_RECORDS_MAX:
                self._unchecked_records = 0
                wait_until("the bars", lambda: self.total("queue_depth") < QUEUED_RECORDS_MAX and self.total("store_lag_seconds") < 2)

    def total(self, metric: str) -> float:
        return sum(node.metric(f"tickwire_{metric}") for node in self.nodes.values())

    def settle(self) -> None:
        """Waits until nearly nothing has been saved for two seconds, and nothing waits."""

        def is_calm() -> bool:
            before = self.total("store_saved_total")
            time.sleep(2)
            return self.total("store_saved_total") - before < 20 and self.total("queue_depth") < 20 and self.total("store_lag_seconds") < 0.5

        wait_until("calm nodes", is_calm)

    def cpu_s(self) -> float:
        """Of all nodes and their database so far."""
        database = self._database.cpu_s() if self._database else 0
        return database + self._ended_cpu_s + sum(cpu_seconds(node.pid) for node in self.nodes.values())

    def cpu_s_of(self, work: Callable[[], object]) -> float:
        before = self.cpu_s()
        work()
        return self.cpu_s() - before

    def memory_kib(self) -> int:
        """Without mapped files."""
        statuses = (Path(f"/proc/{node.pid}/status").read_text() for node in self.nodes.values())
        return sum(int(status.split("RssAnon:")[1].split()[0]) for status in statuses)

    def disk_bytes(self) -> int:
        if self._database:
            return self.nodes[0].ask(self.tickwire, "store", "status")["file_bytes"]
        return sum(512 * file.stat().st_blocks for file in Path(self.folder).glob("store-*/state.redb"))

    def compacted_bytes(self) -> int:
        """Stops the nodes, and measures their files without the free pages."""
        self.stop()
        for path in Path(self.folder).glob("store-*"):
            command = [self.tickwire, "store", "compact", "--set=store.kind=embedded", f"--set=store.path={path}"]
            subprocess.run(command, check=True, capture_output=True)
        return self.disk_bytes()
