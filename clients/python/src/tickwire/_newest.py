"""Tickers and books. Only the newest value waits for the reader, and `n` adds up."""

import math
from abc import abstractmethod

from ._connection import Connection
from ._errors import TickwireError
from ._heartbeat import now
from ._stream import Source, connection_late, log
from ._values import Book, Fields, Quote, Status, read_book, read_quote


class _Newest[T](Source[T]):
    def __init__(self, connection: Connection, symbol: str, topic: str, rate_ms: int) -> None:
        super().__init__(connection, symbol, topic, rate_ms)
        self._value: Fields = {}
        self._n = 0
        self._shown: Status | None = "connecting"

    def withhold(self) -> None:
        self._value = {}
        self._n = 0

    def _take(self) -> T | None:
        status = self.status
        # A refusal needs no value, because it is raised.
        if not self._n and status in ("refused", self._shown):
            return None
        n, self._n = self._n, 0
        self._shown = status
        if status == "stale" and self._is_late():
            return self._read(n, status, connection_late())
        return self._read(n, status, self.error)

    @abstractmethod
    def _read(self, n: int, status: Status, error: TickwireError | None) -> T: ...


class TickerSource(_Newest[Quote]):
    reply_key = "quote"
    # When the server last changed the status of a known quote from stale to ok.
    recovered_at = -math.inf
    _is_ok = False
    _accepted_at: float | None = None
    # An update from a stale feed can have any age, unless the feed recovers with it.
    _is_age_in_doubt = False
    _delay: int | None = None
    _halt: str | None = None

    def withhold(self) -> None:
        super().withhold()
        self._halt = None

    def _is_fresh(self) -> bool:
        return self._is_ok and self.error is None

    def _receive(self, event: str, payload: Fields) -> None:
        was_stale = not self._is_ok and bool(self._value)
        self._label(event, payload)
        if event == "update":
            self._accepted_at = self._connection.heartbeat.origin()
            self._is_age_in_doubt = not self._is_ok
            self._apply(payload)
        elif event == "status":
            self._is_ok = payload["state"] == "ok"
            self._is_age_in_doubt &= not self._is_ok
        elif event in ("reply", "snapshot"):
            self._is_ok = payload["status"] == "ok"
            age_us = payload.get("age_us")
            self._accepted_at = None if age_us is None else self._connection.heartbeat.origin() - age_us / 1e6
            self._is_age_in_doubt = False
            if payload["quote"]:
                self._apply(payload["quote"])
            elif self.error is None:
                self.error = TickwireError("unknown_symbol", f"the server has no quote for {self.symbol}; check the symbol, or wait for its first quote")
                log.warning("%s", self.error)
        if was_stale and self._is_ok:
            self.recovered_at = now()

    def _label(self, event: str, payload: Fields) -> None:
        """Only the join reply states the delay, and no update states a halt."""
        if event == "reply" and payload.get("delay") != self._delay:
            self._delay = payload.get("delay")
            # The last quote had another delay, and a copy numbers its updates independently of its original.
            self._value = {}
        if event in ("reply", "snapshot", "status") and (halt := (payload.get("halt") or {}).get("reason")) != self._halt:
            self._halt = halt
            # The reader must learn of it even if the ticker was already stale.
            self._shown = None

    def _apply(self, quote: Fields) -> None:
        self.error = None
        step = quote["seq"] - self._value["seq"] if quote["epoch"] == self._value.get("epoch") else quote.get("n", 1)
        if step > 0:
            self._value = quote
            self._n += step

    def _read(self, n: int, status: Status, error: TickwireError | None) -> Quote:
        age = None if self._accepted_at is None or self._is_age_in_doubt or not self._value else now() - self._accepted_at
        quote = read_quote(self.symbol, self._value, n, status, error, age)
        quote.delay = self._delay
        quote.halt = self._halt
        return quote


class BookSource(_Newest[Book]):
    reply_key = "bids"

    def _is_fresh(self) -> bool:
        return self._value.get("status") == "ok"

    def _receive(self, event: str, payload: Fields) -> None:
        if event in ("reply", "book") and payload != self._value:
            self._value = payload
            self._n += payload.get("n", 1)

    def _read(self, n: int, status: Status, error: TickwireError | None) -> Book:
        return read_book(self.symbol, self._value, n, status, error)
