"""An async iterator over the values of some symbols, with one status."""

import asyncio
import contextlib
import logging
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable
from typing import Any, ClassVar, Self

from ._connection import Connection
from ._errors import TickwireError
from ._values import Fields, Status

log = logging.getLogger("tickwire")

REFUSAL_PAUSE = 0.25

# From the best to the worst.
STATUSES: tuple[Status, ...] = ("live", "stale", "connecting", "offline", "refused")


def connection_late() -> TickwireError:
    return TickwireError("connection_late", "the connection is more than 3 s behind the server")


class Source[T](ABC):
    """One symbol of a stream. It keeps a bounded amount for its reader."""

    # The key that the reply to its join has, and the parameters of that join.
    reply_key: str
    params: ClassVar[Fields] = {}

    def __init__(self, connection: Connection, symbol: str, topic: str, rate_ms: int = 0) -> None:
        self.symbol = symbol
        self.error: TickwireError | None = None
        self.wake: Callable[[Source[Any]], None] = lambda _: None
        self._connection = connection
        self._topic = topic
        self._rate_ms = rate_ms
        # The status while the topic is not joined.
        self._link: Status | None = "connecting"
        self._refusal: TickwireError | None = None
        self._is_withheld = False

    @property
    def status(self) -> Status:
        return self._link or ("live" if not self._is_late() and self._is_fresh() else "stale")

    def start(self) -> None:
        params = self.params | {"allow_delayed": True} if self._connection.allows_delayed else self.params
        self._connection.listen(self._topic, self.reply_key, params, self, self._rate_ms)

    def stop(self) -> None:
        self._connection.leave(self._topic, self)

    def receive(self, event: str, payload: Fields) -> None:
        if self._link:
            self._link = self.error = self._refusal = None
            self._is_withheld = False
        self._receive(event, payload)
        self.wake(self)

    def interrupt(self, status: Status, error: TickwireError | None) -> None:
        if status == self._link and (error is None or (self.error and self.error.code == error.code)):
            return
        if error and status == "offline":
            self._log_outage(error)
        self._link = status
        self.error = error
        self._refusal = error if status == "refused" else None
        self.wake(self)

    def recheck(self) -> None:
        self.wake(self)

    def withhold(self) -> None:
        # Unread trades and bars stay, so that a permitted stream resumes without a gap.
        self._is_withheld = True

    def take(self) -> T | None:
        """The next value. A refusal is raised once, after the values before it."""
        value = None if self._is_withheld else self._take()
        if value is None and self._refusal:
            refusal, self._refusal = self._refusal, None
            raise refusal
        return value

    def _is_late(self) -> bool:
        return self._connection.heartbeat.is_late()

    def _log_outage(self, error: TickwireError) -> None:
        log.warning("%s is offline: %s", self._topic, error)

    @abstractmethod
    def _is_fresh(self) -> bool: ...

    @abstractmethod
    def _receive(self, event: str, payload: Fields) -> None: ...

    @abstractmethod
    def _take(self) -> T | None: ...


class _Sources[T]:
    """The part of a stream that the connection refers to. So a stream that nobody has any more can be collected, and leaves its topics."""

    def __init__(self, sources: Iterable[Source[T]]) -> None:
        self.all = list(sources)
        # Those that may have a value, in the order of their turns.
        self.due: dict[Source[T], None] = {}
        self.changed = asyncio.Event()
        self.is_open = True
        for source in self.all:
            source.wake = self._wake
            source.start()

    def _wake(self, source: Source[T]) -> None:
        self.due[source] = None
        self.changed.set()

    def close(self) -> None:
        if self.is_open:
            self.is_open = False
            self.changed.set()
            for source in self.all:
                source.stop()


class Stream[T]:
    """Read it with `async for`. `async with` also waits for the joins, and leaves the topics at its end."""

    def __init__(self, connection: Connection, sources: Iterable[Source[T]]) -> None:
        self._connection = connection
        self._loop = asyncio.get_running_loop()
        self._sources = _Sources(sources)

    @property
    def status(self) -> Status:
        """The worst status of its symbols."""
        return max((source.status for source in self._sources.all), key=STATUSES.index)

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> T:
        sources = self._sources
        while sources.is_open:
            heartbeat = self._connection.heartbeat
            if heartbeat.is_yield_due():
                await heartbeat.catch_up()
                if not sources.is_open:
                    break
            while sources.due:
                source = next(iter(sources.due))
                del sources.due[source]
                # It stays due after an exception, because more can follow.
                sources.due[source] = None
                if (value := source.take()) is not None:
                    return value
                del sources.due[source]
            if all(source.status == "refused" for source in sources.all) and (error := sources.all[0].error):
                # A reader that catches the refusal and reads on must not block the event loop.
                await asyncio.sleep(REFUSAL_PAUSE)
                if sources.due:
                    continue
                raise error
            # Reading a status can reveal that the socket is late, which makes sources due.
            if not sources.due:
                sources.changed.clear()
                await sources.changed.wait()
        raise StopAsyncIteration

    async def aclose(self) -> None:
        self._sources.close()

    async def __aenter__(self) -> Self:
        sources = self._sources
        for source in sources.all:
            while source.status in ("connecting", "offline"):
                sources.changed.clear()
                await sources.changed.wait()
            if source.status == "refused" and source.error:
                sources.close()
                raise source.error
        return self

    async def __aexit__(self, *_: object) -> None:
        self._sources.close()

    def __del__(self) -> None:
        if not hasattr(self, "_sources"):
            return
        # The loop may be closed, or closing in another thread.
        with contextlib.suppress(RuntimeError):
            self._loop.call_soon_threadsafe(self._sources.close)
