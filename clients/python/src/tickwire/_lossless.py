"""The base of trades and bars. Missed values are fetched, and the symbol's ticker says whether prices arrive."""

import asyncio
import urllib.parse
from abc import abstractmethod

from ._connection import Connection
from ._errors import TickwireError
from ._heartbeat import LATE, now
from ._newest import TickerSource
from ._requests import backoff
from ._stream import Source, log
from ._values import Fields

# A status can wait in the server behind the update that its rate holds back.
STATUS_RATE_MS = 1000
# Bars, statistics and missed trades can still be old for this many seconds after their ticker has recovered. A node waits
# 2 s for a read that the outage has swallowed, and up to 1 s for the next one.
RECOVERY = 3.5


class Lossless[T](Source[T]):
    def __init__(self, connection: Connection, symbol: str, topic: str, rate_ms: int = 0) -> None:
        super().__init__(connection, symbol, topic, rate_ms)
        self._ticker = TickerSource(connection, symbol, f"ticker:{symbol}", STATUS_RATE_MS)
        self._fetching: asyncio.Task[None] | None = None
        # The symbol that the server sends, which can be a delayed copy. `None` before the first reply.
        self._sent_symbol: str | None = None
        self._delay: int | None = None

    def start(self) -> None:
        self._ticker.start()
        super().start()

    def stop(self) -> None:
        super().stop()
        self._ticker.stop()
        if self._fetching:
            self._fetching.cancel()

    def receive(self, event: str, payload: Fields) -> None:
        if event == "reply":
            before = self._sent_symbol
            self._sent_symbol = self._symbol_of(payload.get("copy", self._topic))
            self._delay = payload.get("delay")
            if before not in (None, self._sent_symbol):
                self._change_version()
        super().receive(event, payload)

    def _symbol_of(self, version: str) -> str:
        """The topics of both versions differ only in their symbols, which can contain colons."""
        kind, _, rest = self._topic.partition(":")
        series = rest.removeprefix(self.symbol)
        return version.removeprefix(f"{kind}:").removesuffix(series)

    def _path(self, route: str) -> str:
        return f"/v1/{route}/{urllib.parse.quote(self._sent_symbol or self.symbol, safe='')}"

    def _is_fresh(self) -> bool:
        since = self._unread_since()
        if since is not None and now() - since > LATE:
            return False
        return self._ticker.status == "live" and now() - self._ticker.recovered_at >= RECOVERY and not self._is_behind()

    def _catch_up(self) -> None:
        if self._fetching is None and self._can_fetch():
            self._fetching = self._connection.spawn(self._fetch_all())

    async def _fetch_all(self) -> None:
        failures = 0
        while self._can_fetch() and not self._is_withheld:
            try:
                await self._fetch()
                failures = 0
                self.wake(self)
            except TickwireError as error:
                log.warning("cannot fetch what %s has missed, and will try again: %s", self._topic, error)
                failures += 1
                await asyncio.sleep(backoff(failures))
        self._fetching = None

    def _can_fetch(self) -> bool:
        return self._is_behind()

    @abstractmethod
    def _change_version(self) -> None:
        """The server has switched between the live symbol and its delayed copy, whose values must not be mixed."""

    @abstractmethod
    def _unread_since(self) -> float | None:
        """When the server sent the next value that waits for the reader."""

    @abstractmethod
    def _is_behind(self) -> bool: ...

    @abstractmethod
    async def _fetch(self) -> None: ...
