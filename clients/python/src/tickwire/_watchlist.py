"""A table of symbols that can be edited while it is read."""

from collections import Counter
from collections.abc import Iterable
from typing import Any

from ._connection import Connection
from ._errors import TickwireError
from ._list import RATE_MS_MIN, ListChannel
from ._row import BUILT_IN_FIELDS, Row
from ._row_source import RowSource
from ._stream import STATUSES, Source, Stream
from ._values import Fields, Status, Symbols, unique

Table = dict[str, Row]


class Watchlist(Stream[Table]):
    """Yields the newest table after each change. `async with` waits until every row has arrived or has been refused."""

    def __init__(self, connection: Connection, fields: Iterable[str], rate_ms: int, named: Iterable[str] = ()) -> None:
        self._source = _TableSource(connection, _checked(fields, named), max(rate_ms, RATE_MS_MIN))
        super().__init__(connection, [self._source])

    @property
    def table(self) -> Table:
        """A snapshot of the rows by symbol, in the order in which they were added. Unchanged rows keep their identity."""
        return self._source.table()

    def add(self, symbols: Symbols) -> None:
        """The new rows are `connecting` until their values arrive. Symbols that the list already has are ignored."""
        self._source.add(unique(symbols))

    def remove(self, symbols: Symbols) -> None:
        """The rows leave the table at once. Symbols that the list lacks are ignored."""
        self._source.remove(unique(symbols))


def _checked(fields: Iterable[str], named: Iterable[str]) -> list[str]:
    """Only the server knows its declared fields."""
    names, declared = unique(fields), unique(named)
    if not (names or declared) or any(name not in BUILT_IN_FIELDS for name in names):
        expected = ", ".join(BUILT_IN_FIELDS)
        raise ValueError(f"fields is {names}, expected one or more of {expected}; declared fields belong in `named`")
    return [name for name in unique(names + declared) if name != "status"]


class _TableSource(Source[Table]):
    def __init__(self, connection: Connection, fields: list[str], rate_ms: int) -> None:
        super().__init__(connection, "", "a watchlist", rate_ms)
        self._fields = fields
        # Only a symbol without a quote has no epoch.
        self._list = ListChannel(connection, [*fields, "status", "epoch"], rate_ms)
        self._list.on_link = self._set_link
        self._sources: dict[str, RowSource] = {}
        self._table: Table = {}
        self._statuses: Counter[Status] = Counter()
        # The symbols whose rows may differ from those in the table.
        self._outdated: set[str] = set()
        self._is_unread = False

    @property
    def status(self) -> Status:
        """A refused row does not count, unless there is no other."""
        self._refresh()
        statuses = [status for status in STATUSES if self._statuses[status] and status != "refused"]
        return self._link or (statuses[-1] if statuses else "refused" if self._table else super().status)

    def start(self) -> None:
        self._list.open()

    def stop(self) -> None:
        self._list.close()
        self._list.interrupt("refused", TickwireError("closed", "the watchlist is closed"))

    def table(self) -> Table:
        self._refresh()
        return dict(self._table)

    def add(self, symbols: list[str]) -> None:
        self._check_open()
        for symbol in symbols:
            if not isinstance(symbol, str):
                raise TypeError(f"the symbol {symbol!r} is not a string")
            if symbol not in self._sources:
                source = RowSource(self._connection, symbol, self._fields, self._rate_ms, self._list)
                source.wake = self._outdate
                self._sources[symbol] = source
                self._table[symbol] = source.row()
                self._statuses[source.status] += 1
                self._list.add(source)

    def remove(self, symbols: list[str]) -> None:
        self._check_open()
        for symbol in symbols:
            if self._sources.pop(symbol, None):
                self._list.remove(symbol)
                self._outdated.discard(symbol)
                self._statuses[self._table.pop(symbol).status] -= 1
                self._is_unread = True
                self.wake(self)

    def _check_open(self) -> None:
        if self.error and self.error.code == "closed":
            raise self.error

    def _set_link(self, status: Status | None, error: TickwireError | None) -> None:
        if status:
            self.interrupt(status, error)
        else:
            self._is_unread |= not self._table
            self.receive("reply", {})

    def _outdate(self, source: Source[Any]) -> None:
        self._outdated.add(source.symbol)
        self.wake(self)

    def _refresh(self) -> None:
        # If the socket has become late while the event loop was blocked, this outdates all rows.
        self._connection.heartbeat.is_late()
        while self._outdated:
            row = self._sources[self._outdated.pop()].row()
            before = self._table[row.symbol]
            if row is not before:
                self._table[row.symbol] = row
                self._statuses[before.status] -= 1
                self._statuses[row.status] += 1
                self._is_unread = True

    def _is_fresh(self) -> bool:
        return True

    def _receive(self, event: str, payload: Fields) -> None:
        """The rows receive all data."""

    def _take(self) -> Table | None:
        self._refresh()
        is_unread, self._is_unread = self._is_unread, False
        return dict(self._table) if is_unread and self._link != "refused" else None
