"""The state of one row of a watchlist."""

from ._connection import TOO_MANY_TOPICS, Connection
from ._errors import TickwireError
from ._list import ListChannel
from ._row import Row
from ._stream import Source, connection_late
from ._values import Fields


class RowSource(Source[Row]):
    has_topics = False

    def __init__(self, connection: Connection, symbol: str, fields: list[str], rate_ms: int, channel: ListChannel) -> None:
        super().__init__(connection, symbol, f"the row {symbol}", rate_ms)
        self._fields = fields
        self._list = channel
        self._values: Fields = {}
        self._row: Row | None = None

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

    def leave_list(self, refusal: TickwireError) -> None:
        if refusal.code == TOO_MANY_TOPICS:
            refusal = TickwireError("watchlist_full", "the socket has too many topics for another watchlist")
        self.refuse(refusal)

    def return_to_list(self) -> None:
        self.interrupt("connecting", None)

    def refuse(self, error: TickwireError) -> None:
        self._values = {}
        self.interrupt("refused", error)

    def withhold(self) -> None:
        self._values = {}
        self.wake(self)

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
