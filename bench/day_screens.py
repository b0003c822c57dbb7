"""The screens of bench_day.py.

To leave the cores to the nodes, a screen that has joined only records encrypted bytes and when they arrived. It checks them after the measurement.
"""

import bisect
import contextlib
import json
import random
import re
import select
import ssl
import time
from collections import Counter, defaultdict, deque
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial

from bench_node import frame, token, upgrade_request
from bench_tickers import connected, received, split_frames
from day_feeds import now_us, popularity

# The `max_rate` of 100 screens in milliseconds. The first three differ, so that a small run has each kind.
INTERVALS_MS = [0, 250, *[1_000, 1_000, 1_000, 1_000, 250] * 18, *[1_000] * 8]
SCREENS_PER_CHART = 10
MEAN_LIFE_S = 300
HEARTBEAT_S = 20
JOINING_MAX = 20
PATIENCE_S = 120
# Waking up for every write would cost more than reading it.
POLL_INTERVAL_S = 0.001
UPDATE = re.compile(rb'\[null,null,"ticker:S(\d+)","update",.*"last_ts":(\d+),"ts":(\d+),"epoch":"([^"]+)","seq":(\d+)(?:,"n":(\d+))?')


@dataclass
class Tally:
    """What arrived during the measurement. For each `max_rate`, a histogram counts updates by tenths of a millisecond."""

    window_us: range
    # The `ts` of all records of each symbol, in order.
    published: list[list[int]]
    messages: int = 0
    ages: dict[int, Counter] = field(default_factory=lambda: defaultdict(Counter))
    waits: dict[int, Counter] = field(default_factory=lambda: defaultdict(Counter))


class Screen:
    """A watchlist on one WebSocket with TLS and a token."""

    def __init__(self, number: int, symbols: list[int], address: str, tls: ssl.SSLContext) -> None:
        self.socket = connected(address)
        self.recording: deque[tuple[int, bytes]] = deque()
        self._interval_ms = INTERVALS_MS[number % len(INTERVALS_MS)]
        self.unjoined = {f"ticker:S{symbol:05}": {"max_rate": f"{self._interval_ms}ms"} for symbol in symbols}
        if number % SCREENS_PER_CHART == 1:
            self.unjoined |= {f"bars:S{symbols[0]:05}:1m": {}, f"trades:S{symbols[0]:05}": {}}
        self._token = token(f"user-{number}", allow=["ticker:*"])
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self._tls = tls.wrap_bio(self._incoming, self._outgoing, server_hostname="127.0.0.1")
        self._is_upgraded = False
        self._unread = b""
        self._early: list[tuple[int, list[bytes]]] = []
        # The epoch, `seq` and `ts` of each symbol.
        self._positions: dict[int, tuple[bytes, int, int]] = {}
        self._shake_hands(b"")

    def send(self, data: bytes) -> None:
        self._tls.write(data)
        self.socket.sendall(self._outgoing.read())

    def continue_joining(self, arrived_us: int, data: bytes) -> None:
        if self._tls.version() is None:
            self._shake_hands(data)
        elif self._is_upgraded:
            messages = self._messages(data)
            self._early.append((arrived_us, messages))
            for _, _, topic, _, reply in (json.loads(message) for message in messages if b'"phx_reply"' in message):
                if reply["status"] == "ok":
                    del self.unjoined[topic]
                else:
                    assert reply["response"].get("reason") in ("busy", "join timeout"), f"{topic}: {reply}"
                    self.send(self._join(topic))
        elif response := self._decrypt(data):
            assert response.startswith(b"HTTP/1.1 101"), response
            self._is_upgraded = True
            self.send(b"".join(map(self._join, self.unjoined)))

    def check_recording(self, tally: Tally) -> None:
        while self._early:
            self._check(*self._early.pop(0), tally)
        while self.recording:
            arrived_us, data = self.recording.popleft()
            self._check(arrived_us, self._messages(data), tally)

    def has_last_values(self, tally: Tally) -> bool:
        self.check_recording(tally)
        return all(ts == tally.published[symbol][-1] for symbol, (_, _, ts) in self._positions.items())

    def _shake_hands(self, data: bytes) -> None:
        self._incoming.write(data)
        try:
            self._tls.do_handshake()
        except ssl.SSLWantReadError:
            self.socket.sendall(self._outgoing.read())
        else:
            self.send(upgrade_request(self._token))

    def _join(self, topic: str) -> bytes:
        return frame(json.dumps(["1", "1", topic, "phx_join", self.unjoined[topic]]))

    def _decrypt(self, data: bytes) -> bytes:
        self._incoming.write(data)
        plain = b""
        with contextlib.suppress(ssl.SSLWantReadError):
            while self._incoming.pending and (part := self._tls.read(1 << 14)):
                plain += part
        return plain

    def _messages(self, data: bytes) -> list[bytes]:
        messages, self._unread = split_frames(self._unread + self._decrypt(data))
        return messages

    def _check(self, arrived_us: int, messages: list[bytes], tally: Tally) -> None:
        is_measured = arrived_us in tally.window_us
        tally.messages += len(messages) * is_measured
        ages = tally.ages[self._interval_ms]
        waits = tally.waits[self._interval_ms]
        for message in messages:
            if not (update := UPDATE.match(message)):
                self._check_other(message)
                continue
            symbol = int(update[1])
            ts = max(int(update[2]), int(update[3]))
            epoch, seq, previous_ts = self._positions[symbol]
            seq += int(update[6] or 1)
            assert (update[4], int(update[5])) == (epoch, seq), f"expected seq {seq} of the epoch {epoch!r}, got {message!r}"
            self._positions[symbol] = (epoch, seq, ts)
            if is_measured:
                published = tally.published[symbol]
                oldest_ts = published[bisect.bisect(published, min(previous_ts, ts - 1))]
                ages[(arrived_us - ts) // 100] += 1
                waits[(arrived_us - oldest_ts) // 100] += 1

    def _check_other(self, message: bytes) -> None:
        _, _, topic, event, payload = json.loads(message)
        assert event not in ("phx_error", "phx_close"), message
        if topic.startswith("ticker:") and event != "status" and payload.get("status") != "error":
            assert event in ("phx_reply", "snapshot"), f"cannot read {message!r}"
            value = payload.get("response", payload)
            ts = max((value["quote"] or {}).get(key, 0) for key in ("ts", "last_ts"))
            self._positions[int(topic.removeprefix("ticker:S"))] = ((value["epoch"] or "").encode(), value["seq"], ts)


class Screens:
    """Keeps a number of screens open, while users come and go."""

    def __init__(self, count: int, symbols: range, addresses: list[str], tls: ssl.SSLContext) -> None:
        self._symbols = symbols
        self._weights = popularity(symbols)
        self._addresses = addresses
        self._tls = tls
        self._chance = random.Random(0)
        self._poll = select.epoll()
        self._by_descriptor: dict[int, Screen] = {}
        self._joining: set[Screen] = set()
        self._open: list[Screen] = []
        self._closed: list[Screen] = []
        self._heartbeats: deque[tuple[float, Screen]] = deque()
        for number in range(count):
            self._open.append(self._connect(number))
            self.read_until("joins", lambda: len(self._joining) < JOINING_MAX)
        self.read_until("joins", lambda: not self._joining)

    def watch(self, seconds: float) -> None:
        end = time.monotonic() + seconds
        due = time.monotonic()
        while (due := due + MEAN_LIFE_S / len(self._open)) < end:
            while time.monotonic() < due:
                self._read()
            self._replace(self._chance.randrange(len(self._open)))
        while time.monotonic() < end:
            self._read()

    def read_until(self, what: str, is_done: Callable[[], bool]) -> None:
        deadline = time.monotonic() + PATIENCE_S
        while not is_done():
            assert time.monotonic() < deadline, f"waited {PATIENCE_S} s for {what}"
            self._read()

    def check(self, tally: Tally) -> None:
        """Call it after the feeds have ended."""
        self.read_until("joins", lambda: not self._joining)
        for screen in self._open:
            self._read()
            self.read_until("the last values", partial(screen.has_last_values, tally))
        for screen in self._closed:
            screen.check_recording(tally)

    def _connect(self, number: int) -> Screen:
        rows = 20 + round(80 * self._chance.betavariate(1, 3))
        symbols: dict[int, None] = {}
        while len(symbols) < rows:
            symbols |= dict.fromkeys(self._chance.choices(self._symbols, cum_weights=self._weights, k=rows - len(symbols)))
        screen = Screen(number, list(symbols), self._addresses[number % len(self._addresses)], self._tls)
        # With a timeout, each read would need a second system call.
        screen.socket.settimeout(None)
        self._poll.register(screen.socket, select.EPOLLIN)
        self._by_descriptor[screen.socket.fileno()] = screen
        self._joining.add(screen)
        return screen

    def _replace(self, number: int) -> None:
        screen = self._open[number]
        screen.socket.close()
        self._joining.discard(screen)
        self._closed.append(screen)
        self._open[number] = self._connect(number)

    def _read(self) -> None:
        time.sleep(POLL_INTERVAL_S)
        for descriptor, _ in self._poll.poll(0):
            screen = self._by_descriptor[descriptor]
            data = received(screen.socket)
            if not screen.unjoined:
                screen.recording.append((now_us(), data))
                continue
            screen.continue_joining(now_us(), data)
            if not screen.unjoined:
                self._joining.remove(screen)
                self._heartbeats.append((time.monotonic() + HEARTBEAT_S, screen))
        while self._heartbeats and self._heartbeats[0][0] < time.monotonic():
            _, screen = self._heartbeats.popleft()
            if screen.socket.fileno() >= 0:
                screen.send(frame('[null,"2","phoenix","heartbeat",{}]'))
                self._heartbeats.append((time.monotonic() + HEARTBEAT_S, screen))
