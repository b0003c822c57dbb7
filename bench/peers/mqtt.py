"""Compares Tickwire with Mosquitto, and measures a change of nodes: mqtt.py BINARY. docs/performance.md explains the method."""

import contextlib
import os
import shutil
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

RUNS = int(os.environ.get("RUNS", "5"))
DEVICES = 10_000
PAIRS = 100
ROUNDS = 200
MOVES = 600
PAYLOAD = b"x" * 100
CONNACK, PUBLISH, PUBACK, SUBACK = 2, 3, 4, 9
OPEN_TOPICS = ["auth.anonymous.write=true", "topics.built_in=[]", 'channel=[{pattern="*",kind="topic",join="anyone",write="anyone"}]']


@dataclass
class Server:
    pid: int
    port: int

    def cpu_seconds(self) -> float:
        return sum(int((task / "schedstat").read_text().split()[0]) for task in Path(f"/proc/{self.pid}/task").iterdir()) / 1e9

    def memory_bytes(self) -> int:
        return int(Path(f"/proc/{self.pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")


def text(value: str) -> bytes:
    return len(value).to_bytes(2, "big") + value.encode()


def packet(first: int, body: bytes) -> bytes:
    assert len(body) < 128, "the length has one byte"
    return bytes([first, len(body)]) + body


class Device:
    """A client of MQTT 3.1.1 that checks each answer."""

    def __init__(self, port: int, name: str, is_clean: bool = True) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=30)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.unread = b""
        self.socket.sendall(packet(0x10, text("MQTT") + bytes([4, 2 * is_clean, 0, 0]) + text(name)))
        self.has_session, code = self.read(CONNACK)
        assert code == 0, f"the connection is refused with {code}"

    def read(self, kind: int) -> bytes:
        while len(self.unread) < 2 or len(self.unread) < 2 + self.unread[1]:
            received = self.socket.recv(65_536)
            assert received, "the server has closed the connection"
            self.unread += received
        end = 2 + self.unread[1]
        whole, self.unread = self.unread[:end], self.unread[end:]
        assert whole[0] >> 4 == kind, f"an unexpected packet: {whole!r}"
        return whole[2:]

    def subscribe(self, topic: str, qos: int) -> None:
        self.socket.sendall(packet(0x82, b"\0\1" + text(topic) + bytes([qos])))
        assert self.read(SUBACK)[2] == qos, "the subscription is refused"


def free_ports(count: int) -> list[int]:
    with contextlib.ExitStack() as held:
        return [held.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(count)]


@contextlib.contextmanager
def started(command: list[str], port: int, is_pinned: bool) -> Iterator[Server]:
    """Runs a server until the block ends. A pinned server has the first core, and this program has the last one."""
    cores = ["taskset", "--cpu-list", str(CORES[0]) if is_pinned else ",".join(map(str, CORES))]
    with tempfile.TemporaryDirectory() as folder, open(f"{folder}/log", "w") as log:
        process = subprocess.Popen(cores + command, stdout=log, stderr=log, env={**os.environ, "XDG_RUNTIME_DIR": folder})
        try:
            while not is_open(port):
                if process.poll() is not None:
                    sys.exit(Path(log.name).read_text())
                time.sleep(0.05)
            yield Server(process.pid, port)
        finally:
            process.kill()
            process.wait()


def is_open(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def tickwire(*more: str, is_pinned: bool = True) -> contextlib.AbstractContextManager[Server]:
    [port] = free_ports(1)
    settings = [f"listen.{name}=127.0.0.1:0" for name in ("http", "grpc", "admin")] + [f"listen.mqtt=127.0.0.1:{port}", "store.kind=none", *OPEN_TOPICS, *more]
    return started([sys.argv[1], "serve"] + [word for setting in settings for word in ("--set", setting)], port, is_pinned)


@contextlib.contextmanager
def mosquitto() -> Iterator[Server]:
    [port] = free_ports(1)
    with tempfile.NamedTemporaryFile("w") as settings:
        settings.write(f"listener {port} 127.0.0.1\nallow_anonymous true\nset_tcp_nodelay true\nconnection_messages false\n")
        settings.flush()
        with started([shutil.which("mosquitto") or "/usr/sbin/mosquitto", "-c", settings.name], port, True) as server:
            yield server


def idle_kib(server: Server) -> float:
    """The memory of a device with one subscription. The first devices are not counted, because they also fill pools."""
    devices, before = [], 0
    for number in range(-DEVICES // 10, DEVICES):
        if number == 0:
            before = server.memory_bytes()
        devices.append(Device(server.port, f"meter{number}"))
        devices[-1].subscribe(f"meters/{number}/orders", 1)
    return (server.memory_bytes() - before) / DEVICES / 1024


def message_us(server: Server, qos: int, burst: int) -> float:
    """The CPU time of a message. In each round, every sender writes `burst` messages at once to its own receiver."""
    pairs = [(Device(server.port, f"in{pair}"), Device(server.port, f"out{pair}"), f"hall/{pair}") for pair in range(PAIRS)]
    for _, receiver, topic in pairs:
        receiver.subscribe(topic, qos)
    ids = [(number + 1).to_bytes(2, "big") if qos else b"" for number in range(burst)]
    before = server.cpu_seconds()
    for _ in range(ROUNDS):
        for sender, _, topic in pairs:
            sender.socket.sendall(b"".join(packet(0x30 | qos << 1, text(topic) + id + PAYLOAD) for id in ids))
        for sender, receiver, _ in pairs:
            messages = [receiver.read(PUBLISH) for _ in ids]
            assert all(message.endswith(PAYLOAD) for message in messages)
            if qos:
                receiver.socket.sendall(b"".join(packet(0x40, message[: -len(PAYLOAD)][-2:]) for message in messages))
                assert [sender.read(PUBACK) for _ in ids] == ids
    return (server.cpu_seconds() - before) / (PAIRS * ROUNDS * burst) * 1e6


def move_times_ms() -> list[float]:
    """From the start of the TCP connection to the CONNACK, for a client whose session is at another one of three nodes."""
    meshes = [f"127.0.0.1:{port}" for port in free_ports(3)]
    cluster = ["cluster.discovery=static", f"cluster.seeds={','.join(meshes)}", "cluster.expect=3"]
    with contextlib.ExitStack() as running:
        nodes = [running.enter_context(tickwire(f"node.id=n{index}", f"listen.mesh={mesh}", *cluster, is_pinned=False)) for index, mesh in enumerate(meshes)]
        # The ports open before the nodes are linked.
        time.sleep(5)
        device = Device(nodes[0].port, "truck", is_clean=False)
        device.subscribe("trucks/1/orders", 1)
        times = []
        for move in range(1, MOVES + 1):
            time.sleep(0.02)
            began = time.perf_counter()
            former, device = device, Device(nodes[move % 3].port, "truck", is_clean=False)
            times.append((time.perf_counter() - began) * 1e3)
            former.socket.close()
            assert device.has_session, "the session has not moved"
        return times


def compare(name: str, unit: str, measure: Callable[[Server], float]) -> None:
    ours, theirs = [], []
    for _ in range(RUNS):
        with tickwire() as server:
            ours.append(measure(server))
        with mosquitto() as server:
            theirs.append(measure(server))
    cells = [f"{statistics.median(runs):.1f} {unit} ({min(runs):.1f} to {max(runs):.1f})" for runs in (ours, theirs)]
    print(f"| {name} | {' | '.join(cells)} | {statistics.median(ours) / statistics.median(theirs):.2f} |", flush=True)


CORES = sorted(os.sched_getaffinity(0))
os.sched_setaffinity(0, CORES[-1:])
print("| | Tickwire | Mosquitto | ratio |\n| --- | --- | --- | --- |")
compare("an idle device", "KiB", idle_kib)
compare("a message with QoS 0", "µs", lambda server: message_us(server, 0, 1))
compare("a message with QoS 1", "µs", lambda server: message_us(server, 1, 1))
compare("QoS 0, ten at once", "µs", lambda server: message_us(server, 0, 10))
compare("QoS 1, ten at once", "µs", lambda server: message_us(server, 1, 10))
percentiles = statistics.quantiles(move_times_ms(), n=100)
print(f"\nA client that changes nodes has its CONNACK after {percentiles[49]:.1f} ms (p50) and {percentiles[98]:.1f} ms (p99).")
