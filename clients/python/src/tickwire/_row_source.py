"""The state of one row. On a server without watchlists, it comes from the symbol's ticker and statistics."""

import asyncio

from ._connection import TOO_MANY_TOPICS, Connection
from ._errors import TickwireError
from ._heartbeat import now
from ._list import ListChannel
from ._list_wire import is_sendable
from ._lossless import RECOVERY
from ._newest import TickerSource
from ._row import BUILT_IN_FIELDS, DAY_FIELDS, Row
from ._stream import STATUSES, Source, connection_late
from ._values import Fields

# The codes that a row has for the refusals of its topics.
ROW_CODES = {"unknown symbol": "unknown_symbol", "unmatched topic": "unmatched_topic", TOO_MANY_TOPICS: "watchlist_full"}


class _DaySource(Source[None]):
    reply_key = "updates"

    def __init__(self, connection: Connection, symbol: str) -> None:
        super().__init__(connection, symbol, f"stats:{symbol}")
        self.raw: Fields = {}

    def withhold(self) -> None:
        self.raw = {}

    def _is_fresh(self) -> bool:
        return True

    def _receive(self, event: str, payload: Fields) -> None:
        if event in ("reply", "stats"):
            day = payload.get("day") or {}
            session = payload.get("session") or {}
            self.raw = {name: day.get(name) for name in DAY_FIELDS} | {"close": day.get("last"), "market_open": session.get("open")}
            if payload.get("missing"):
                self.raw["gap"] = True

    def _take(self) -> None:
        return None


class RowSource(Source[Row]):
    def __init__(self, connection: Connection, symbol: str, fields: list[str], rate_ms: int, channel: ListChannel) -> None:
        super().__init__(connection, symbol, f"the row {symbol}", rate_ms)
        self.has_topics = False
        self._fields = fields
        self._list = channel
        self._values: Fields = {}
        self._row: Row | None = None
        self._topics: list[TickerSource | _DaySource] = []
        self._timer: asyncio.TimerHandle | None = None

    @property
    def lacks_room(self) -> bool:
        return any(topic.error and topic.error.code == TOO_MANY_TOPICS for topic in self._topics)

    def row(self) -> Row:
        """Returns the same object until something changes."""
        status = self.status
        error = connection_late() if status == "stale" and self._is_late() else self.error
        if status == "stale" and not error and not self._values.get("epoch"):
            error = TickwireError("unknown_symbol", f"the server has no quote for {self.symbol}; check the symbol, or wait for its first quote")
        raw = dict.fromkeys(self._fields) if status == "refused" else {name: self._values.get(name) for name in self._fields}
        if status != "refused" and (delay := self._values.get("delay")):
            raw["delay"] = delay
        if self._row is None or (self._row.raw, self._row.status, str(self._row.error)) != (raw, status, str(error)):
            self._row = Row(self.symbol, status, error, raw)
        return self._row

    def join_topics(self) -> None:
        if self.has_topics:
            return
        if declared := [name for name in self._fields if name not in BUILT_IN_FIELDS]:
            return self.refuse(TickwireError("invalid_params", f"the server has no field {declared[0]!r}"))
        if not is_sendable(self.symbol):
            return self.refuse(TickwireError("unknown_symbol", f"{self.symbol!r} is not a valid symbol"))
        self.has_topics = True
        self._topics = [TickerSource(self._connection, self.symbol, f"ticker:{self.symbol}", self._rate_ms)]
        if any(name in DAY_FIELDS for name in self._fields):
            self._topics.append(_DaySource(self._connection, self.symbol))
        for topic in self._topics:
            topic.wake = lambda _: self._merge_topics()
            topic.start()

    def leave_topics(self) -> None:
        self.has_topics = False
        while self._topics:
            self._topics.pop().stop()
        if self._timer:
            self._timer.cancel()

    def refuse(self, error: TickwireError) -> None:
        self._values = {}
        self.interrupt("refused", error)

    def withhold(self) -> None:
        self._values = {}
        self.wake(self)

    def _merge_topics(self) -> None:
        worst = max(self._topics, key=lambda topic: STATUSES.index(topic.status))
        if worst.status == "refused" and worst.error:
            code = worst.error.code
            self.refuse(TickwireError(ROW_CODES.get(code, code), str(worst.error).removeprefix(f"{code}: ")))
        elif worst.status in ("live", "stale"):
            values = {name: value for topic in self._topics for name, value in topic.raw.items()}
            self.receive("row", values | {"status": "ok" if worst.status == "live" and not self._waits_for_day() else "stale"})
        else:
            self.interrupt(worst.status, worst.error)

    def _waits_for_day(self) -> bool:
        """Statistics lag behind a ticker that has just recovered."""
        ticker, *day = self._topics
        assert isinstance(ticker, TickerSource)
        remaining = ticker.recovered_at + RECOVERY - now()
        if not day or remaining <= 0:
            return False
        if self._timer:
            self._timer.cancel()
        self._timer = asyncio.get_running_loop().call_later(remaining, self._merge_topics)
        return True

    def _log_outage(self, error: TickwireError) -> None:
        """The watchlist logs it once for all rows."""

    def _is_late(self) -> bool:
        return super()._is_late() or self._list.is_behind

    def _is_fresh(self) -> bool:
        return self._values.get("status") == "ok"

    def _receive(self, event: str, payload: Fields) -> None:
        self._values = payload

    def _take(self) -> Row:
        return self.row()
