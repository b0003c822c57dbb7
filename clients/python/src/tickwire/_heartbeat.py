"""Measures how far one open socket is behind the server.

The server queues the reply to a heartbeat behind all data. So when a reply arrives, the program has seen everything that the server had when the
heartbeat was sent, whether the data waited in the server, in the network or in the program itself.
"""

import asyncio
import contextlib
import math
import time
from collections.abc import Callable

INTERVAL = 1.0
LATE = 3.0
# With a longer round trip, the socket would be late again before the next reply.
RECOVERED = LATE - INTERVAL
# A socket is dead after this many heartbeats without any message. Counting them, and not seconds, excuses a blocked event loop.
SILENT_MAX = 10
# A socket that delivers data is kept until this many replies are outstanding.
UNANSWERED_MAX = 120
# A longer pause between two heartbeats shows that the event loop was blocked.
BLOCKED = 1.5 * INTERVAL
# How long readers may take values without letting the socket be read, and how long they then wait for a socket that never pauses.
YIELD_EVERY = 0.01
YIELD_MAX = 0.1
# Data needs up to this many turns of the event loop from the kernel to its stream.
QUIET_TURNS = 4
# Smaller differences between the two clocks come from switches between threads.
JUMP_MIN = 1.0


class _Clock:
    def __init__(self) -> None:
        self._offset = math.inf
        self._slept = 0.0

    def now(self) -> float:
        """A monotonic time that includes sleep, during which `time.monotonic` stops. Setting the clock forward counts as sleep too."""
        awake = time.monotonic()
        offset = time.time() - awake
        if offset - self._offset > JUMP_MIN:
            self._slept += offset - self._offset
        self._offset = offset
        return awake + self._slept


now = _Clock().now


class Heartbeat:
    def __init__(self, send: Callable[[], str], changed: Callable[[], None]) -> None:
        """`send` sends a heartbeat and returns its reference. `changed` is called when `is_late` changes."""
        self._send = send
        self._changed = changed
        # When the newest answered heartbeat was sent.
        self._confirmed_at = now()
        self._sent_at = self._confirmed_at - INTERVAL
        self._yielded_at = self._confirmed_at
        self._round_trip = 0.0
        self._unanswered: dict[str | None, float] = {}
        self._silent = 0
        self._messages = 0
        self._is_late = False
        self._is_running = False
        # When the event loop last resumed after being blocked, and whether a heartbeat has made its round trip since.
        self._resumed_at = -math.inf
        self._caught_up = asyncio.Event()
        self._holds: set[asyncio.Future[None]] = set()

    def is_late(self) -> bool:
        """It reads the clock, because timers do not run while the event loop is blocked."""
        if not self._is_late and now() - self._confirmed_at > LATE:
            self._is_late = True
            self._changed()
        return self._is_late

    def origin(self) -> float:
        """Estimates when the server sent the message that is arriving now."""
        return min(now() - self._round_trip, self._confirmed_at + INTERVAL)

    def heard(self, ref: str | None) -> None:
        """Takes the reference of each message."""
        self._messages += 1
        self._silent = 0
        if ref not in self._unanswered:
            return
        self._confirmed_at = self._unanswered.pop(ref)
        self._round_trip = now() - self._confirmed_at
        if self._confirmed_at >= self._resumed_at:
            self._caught_up.set()
        if self._is_late and self._round_trip <= RECOVERED:
            self._is_late = False
            self._changed()

    async def run(self) -> None:
        """Returns when the socket is dead."""
        self._is_running = True
        try:
            while self._silent <= SILENT_MAX and len(self._unanswered) <= UNANSWERED_MAX:
                await asyncio.sleep(self._sent_at + INTERVAL - now())
                self._tick()
                self.is_late()
        finally:
            self._is_running = False
            self._caught_up.set()

    def hold_readers(self, until: asyncio.Future[None]) -> None:
        """After a long block, `catch_up` also waits for this future."""
        self._holds.add(until)
        until.add_done_callback(self._holds.discard)

    def is_yield_due(self) -> bool:
        return now() - self._yielded_at > YIELD_EVERY

    async def catch_up(self) -> None:
        """Lets the socket be read, so that a reader that never awaits anything else still gets the newest values."""
        self._tick()
        await self._read_arrived()
        # After a long block, newer values may still wait in the server.
        if (self._holds or not self._caught_up.is_set()) and (patience := self._resumed_at + RECOVERED - now()) > 0:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(patience):
                    await self._caught_up.wait()
                    while self._holds:
                        await asyncio.wait(self._holds)
        self._yielded_at = now()

    async def _read_arrived(self) -> None:
        deadline = now() + YIELD_MAX
        while True:
            before = self._messages
            for _ in range(QUIET_TURNS):
                await asyncio.sleep(0)
            if self._messages == before or now() > deadline:
                return

    def _tick(self) -> None:
        pause = now() - self._sent_at
        if pause < INTERVAL or not self._is_running:
            return
        self._sent_at += pause
        if pause > BLOCKED:
            self._resumed_at = self._sent_at
            self._caught_up.clear()
        self._silent += 1
        self._unanswered[self._send()] = self._sent_at
