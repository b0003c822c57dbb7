"""Tickers that share a watchlist, and yield the same quotes and errors as their own topics would."""

from ._connection import TOO_MANY_TOPICS, Connection
from ._errors import TickwireError
from ._list import RATE_MS_MIN, ListChannel
from ._newest import TickerSource
from ._row import QUOTE_FIELDS
from ._values import Fields, Status


def ticker_sources(connection: Connection, symbols: list[str], rate_ms: int) -> list[TickerSource]:
    if len(symbols) == 1:
        return [TickerSource(connection, symbols[0], f"ticker:{symbols[0]}", rate_ms)]
    channel = ListChannel(connection, [*QUOTE_FIELDS, "halt"], rate_ms)
    # A list conflates updates, so a faster stream opens it only if the socket runs out of topics.
    if rate_ms >= RATE_MS_MIN:
        channel.open()
    return [_ListedTicker(connection, symbol, rate_ms, channel) for symbol in symbols]


class _ListedTicker(TickerSource):
    def __init__(self, connection: Connection, symbol: str, rate_ms: int, channel: ListChannel) -> None:
        super().__init__(connection, symbol, f"ticker:{symbol}", rate_ms)
        self.has_topics = False
        self._list = channel
        self._has_row = False

    def start(self) -> None:
        self._list.add(self)
        if not self._list.is_open:
            self.join_topics()

    def stop(self) -> None:
        self.leave_topics()
        self._list.remove(self.symbol)
        self._list.close()

    def leave_list(self, refusal: TickwireError) -> None:
        # The ticker may still work, as when a channel rule has taken the topics of watchlists.
        self.join_topics()

    def return_to_list(self) -> None:
        self.leave_topics()
        self.interrupt("connecting", None)

    def join_topics(self) -> None:
        if not self.has_topics:
            self.has_topics = True
            super().start()

    def leave_topics(self) -> None:
        if self.has_topics:
            self.has_topics = False
            super().stop()

    def refuse(self, error: TickwireError) -> None:
        if error.code == "unauthorized":
            self.leave_topics()
            self.interrupt("refused", error)
        elif not self.has_topics:
            # The ticker may work all the same, as when the list is full. If not, it explains why.
            self.interrupt("connecting", None)
            self.join_topics()

    def receive(self, event: str, payload: Fields) -> None:
        if event == "row":
            self.leave_topics()
        super().receive(event, payload)

    def interrupt(self, status: Status, error: TickwireError | None) -> None:
        self._has_row = False
        if error and error.code == TOO_MANY_TOPICS and not self._list.is_open:
            self._list.open()
        else:
            super().interrupt(status, error)

    def _is_late(self) -> bool:
        return super()._is_late() or self._list.is_behind

    def _receive(self, event: str, payload: Fields) -> None:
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
