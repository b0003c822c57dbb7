"""A row of a watchlist, and the fields that it can have."""

from collections.abc import Callable
from dataclasses import dataclass
from decimal import Decimal
from typing import Any

from ._errors import TickwireError
from ._values import Fields, Status

QUOTE_FIELDS = ("bid", "ask", "bid_size", "ask_size", "last", "last_size", "last_ts", "ts", "crossed", "source", "epoch", "seq")
DAY_FIELDS = (
    "date", "open", "high", "low", "close", "volume", "previous_close", "previous_date",
    "change", "change_percent", "gap", "market_open",
)
LABEL_FIELDS = ("halt", "delay")
BUILT_IN_FIELDS = (*QUOTE_FIELDS, *DAY_FIELDS, *LABEL_FIELDS, "status")


class _Field[T]:
    """Converts a value only when it is read, because most cells of a large table never are."""

    def __init__(self, convert: Callable[[Any], T]) -> None:
        self._convert = convert

    def __set_name__(self, _owner: type, name: str) -> None:
        self._name = name

    def __get__(self, row: "Row | None", _owner: type) -> T | None:
        if row is None:
            return None
        if self._name not in row.raw:
            raise AttributeError(f"this watchlist has no field {self._name!r}; add it to the argument `fields`")
        value = row.raw[self._name]
        return None if value is None else self._convert(value)


@dataclass(frozen=True, slots=True)
class Row:
    """A snapshot of one symbol. It has only the fields of its watchlist, which are `None` while they have no value."""

    symbol: str
    status: Status
    error: TickwireError | None
    raw: Fields

    bid = _Field(Decimal)
    ask = _Field(Decimal)
    bid_size = _Field(Decimal)
    ask_size = _Field(Decimal)
    last = _Field(Decimal)
    last_size = _Field(Decimal)
    last_ts = _Field(int)
    ts = _Field(int)
    crossed = _Field(bool)
    source = _Field(str)
    epoch = _Field(str)
    seq = _Field(int)
    date = _Field(str)
    open = _Field(Decimal)
    high = _Field(Decimal)
    low = _Field(Decimal)
    close = _Field(Decimal)
    volume = _Field(Decimal)
    previous_close = _Field(Decimal)
    previous_date = _Field(str)
    change = _Field(Decimal)
    change_percent = _Field(Decimal)
    gap = _Field(bool)
    market_open = _Field(bool)
    halt = _Field(str)

    @property
    def delay(self) -> int | None:
        """By how many seconds the row is delayed. Every row has this field, even if its watchlist does not name it."""
        return self.raw.get("delay")

    @property
    def named(self) -> dict[str, Decimal | None]:
        """The fields that the server's operator has declared, as far as the watchlist has them."""
        declared = ((name, value) for name, value in self.raw.items() if name not in BUILT_IN_FIELDS)
        return {name: None if value is None else Decimal(value) for name, value in declared}

    def to_dict(self) -> dict[str, Any]:
        """The symbol, status, error, fields and delay side by side, such as for a row of a DataFrame."""
        values: dict[str, Any] = {"symbol": self.symbol, "status": self.status, "error": self.error}
        named = self.named
        for name in (*self.raw, "delay"):
            if name not in values:
                values[name] = named[name] if name in named else getattr(self, name)
        return values
