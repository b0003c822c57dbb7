"""Tickers that share a watchlist, and yield the same quotes and errors as their own topics would."""

from ._connection import TOO_MANY_TOPICS, Connection
from ._errors import TickwireError
from ._list import RATE_MS_MIN, ListChannel
from ._newest import TickerSource
from ._row import QUOTE_FIELDS
from ._values import Fields, Status


def ticker_sources(connection: Connection, symbols: list[str], rate_ms: int) -> list[TickerSource]:
    fields = [*QUOTE_FIELDS, "halt"]
    channel = ListChannel(connection, fields, rate_ms)
    # A list conflates updates, so a faster stream opens it only if the socket runs out of topics.
    if rate_ms >= RATE_MS_MIN and len(symbols) > 1:
        channel.open()
    denied = ListChannel(connection, fields, rate_ms)
    return [_ListedTicker(connection, symbol, rate_ms, channel, denied=denied) for symbol in symbols]


class _ListedTicker(TickerSource):
    def __init__(
        self, connection: Connection, symbol: str, rate_ms: int, channel: ListChannel, *, denied: ListChannel
    ) -> None:
        super().__init__(connection, symbol, f"ticker:{symbol}", rate_ms)
        self.has_topics = False
        self._list = channel
        # The list of the symbols whose own topics are denied, while the others keep theirs.
        self._denied = denied
        self._has_row = False

    def start(self) -> None:
        self._list.add(self)

    def stop(self) -> None:
        self._list.remove(self.symbol)
        self._list.close()

    def join_topics(self) -> None:
        if not self.has_topics:
            self.has_topics = True
            super().start()

    def leave_topics(self) -> None:
        if self.has_topics:
            self.has_topics = False
            super().stop()
            self._remove_stand_in()

    def refuse(self, error: TickwireError) -> None:
        if error.code == "unauthorized":
            self.leave_topics()
            self.interrupt("refused", error)
        elif not self.has_topics:
            # The ticker may work all the same, as when the list is full. If not, it explains why.
            self.interrupt("connecting", None)
            self.join_topics()

    def interrupt(self, status: Status, error: TickwireError | None) -> None:
        if self._list.is_open:
            self.report(status, error)
        elif error and error.code == TOO_MANY_TOPICS:
            self._list.open()
        elif stand_in := self._denied.members.get(self.symbol):
            if stand_in.has_topics:
                self.report(status, error)
        elif error and error.code == "unauthorized" and error.http_status is None:
            self._add_stand_in(error)
        else:
            self.report(status, error)

    def report(self, status: Status, error: TickwireError | None) -> None:
        """Passes an interruption on to the reader."""
        self._has_row = False
        super().interrupt(status, error)

    def _add_stand_in(self, refusal: TickwireError) -> None:
        self.report("connecting", None)
        if not self._denied.is_open:
            self._denied.open()
        self._denied.add(_StandIn(self, refusal))

    def _remove_stand_in(self) -> None:
        if self.symbol in self._denied.members:
            self._has_row = False
            self._denied.remove(self.symbol)
        if not self._denied.members:
            self._denied.close()

    def _is_late(self) -> bool:
        return super()._is_late() or self._list.is_behind or (self._has_row and self._denied.is_behind)

    def _receive(self, event: str, payload: Fields) -> None:
        if event == "reply":
            self._remove_stand_in()
        if event != "row":
            return super()._receive(event, payload)
        quote = {"symbol": self.symbol} | {name: payload[name] for name in QUOTE_FIELDS if payload[name] is not None}
        labels = {"delay": payload.get("delay"), "halt": {"reason": payload.get("halt")}}
        if not self._has_row or not self._value or payload["epoch"] != self._value["epoch"] or labels["delay"] != self._delay:
            self._has_row = True
            return super()._receive("reply", labels | {"quote": quote if "seq" in quote else None, "status": payload["status"]})
        super()._receive("status", labels | {"state": payload["status"]})
        if (step := payload["seq"] - self._value["seq"]) > 0:
            super()._receive("update", quote | {"n": step} if step > 1 else quote)


class _StandIn:
    """The row of a denied ticker, which can have a delayed price. If it has none, the ticker's refusal stands."""

    def __init__(self, ticker: _ListedTicker, refusal: TickwireError) -> None:
        self.symbol = ticker.symbol
        self.has_topics = False
        self._ticker = ticker
        self._refusal = refusal

    def join_topics(self) -> None:
        self.has_topics = True
        self.refuse(self._refusal)

    def leave_topics(self) -> None:
        self.has_topics = False

    def refuse(self, error: TickwireError) -> None:
        self._ticker.report("refused", self._refusal)

    def receive(self, event: str, payload: Fields) -> None:
        self._ticker.receive(event, payload)

    def interrupt(self, status: Status, error: TickwireError | None) -> None:
        self._ticker.report(status, error)

    def recheck(self) -> None:
        self._ticker.recheck()

    def withhold(self) -> None:
        self._ticker.withhold()
