"""A long line between a site and the core: a TCP relay with a delay, which can be cut."""

import contextlib
import multiprocessing
import queue
import signal
import socket
import threading
import time
from collections.abc import Iterator

PROCESSES = multiprocessing.get_context("fork")
DELAY_S = 0.04


class Line:
    def __init__(self, address: str) -> None:
        self.address = address
        self._is_up = PROCESSES.Event()
        self._is_up.set()
        self._bytes = PROCESSES.Value("q", 0)

    def cut(self) -> None:
        """Nothing arrives any more, not even the end of a connection. New connections get no answer."""
        self._is_up.clear()

    def mend(self) -> None:
        """The bytes that were sent during the cut arrive now, as when TCP repeats them."""
        self._is_up.set()

    def is_cut(self) -> bool:
        return not self._is_up.is_set()

    def carried_bytes(self) -> int:
        """Of both directions."""
        return self._bytes.value

    def serve(self, listener: socket.socket, target: str) -> None:
        # Ctrl-C reaches this process too, but its parent ends it.
        signal.signal(signal.SIGINT, signal.SIG_IGN)
        while True:
            threading.Thread(target=self._relay, args=(listener.accept()[0], target), daemon=True).start()

    def _relay(self, near: socket.socket, target: str) -> None:
        with near, contextlib.suppress(OSError):
            if self.is_cut():
                while near.recv(1 << 16):
                    pass
                return
            # The handshake of TCP takes a round trip.
            time.sleep(2 * DELAY_S)
            host, port = target.split(":")
            with socket.create_connection((host, int(port))) as far:
                back = threading.Thread(target=self._carry, args=(far, near), daemon=True)
                back.start()
                self._carry(near, far)
                back.join()

    def _carry(self, source: socket.socket, sink: socket.socket) -> None:
        under_way: queue.SimpleQueue[tuple[float, bytes]] = queue.SimpleQueue()
        threading.Thread(target=self._take, args=(source, under_way), daemon=True).start()
        with contextlib.suppress(OSError):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while True:
                due, chunk = under_way.get()
                time.sleep(max(0.0, due - time.monotonic()))
                self._is_up.wait()
                if not chunk:
                    return sink.shutdown(socket.SHUT_WR)
                sink.sendall(chunk)

    def _take(self, source: socket.socket, under_way: "queue.SimpleQueue[tuple[float, bytes]]") -> None:
        with contextlib.suppress(OSError):
            while chunk := source.recv(1 << 16):
                under_way.put((time.monotonic() + DELAY_S, chunk))
                with self._bytes.get_lock():
                    self._bytes.value += len(chunk)
        under_way.put((time.monotonic() + DELAY_S, b""))


@contextlib.contextmanager
def opened_line(target: str) -> Iterator[Line]:
    """Relays to HOST:PORT until the block ends. The relay is another process, so that the caller's work does not delay it."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        line = Line(f"127.0.0.1:{listener.getsockname()[1]}")
        process = PROCESSES.Process(target=line.serve, args=(listener, target), daemon=True)
        process.start()
    try:
        yield line
    finally:
        process.kill()
        process.join()
