"""The messages of a watchlist, as docs/watchlists.md specifies them. It does no I/O."""

import json
from collections.abc import Iterable, Iterator

from ._values import Fields

NAME_BYTES_MAX = 256
# With its envelope, an edit fits into the smallest `max_frame`, which is 1 KiB.
PART_BYTES_MAX = 850


class RowDecoder:
    """Rebuilds the rows of one join."""

    def __init__(self, fields: list[str]) -> None:
        self._fields = fields
        self._rows: dict[int, tuple[str, Fields]] = {}

    def apply(self, event: Fields) -> Iterator[tuple[str, Fields | None]]:
        """Yields each affected symbol with its fields, or with `None` if it was removed. Later events change these fields in place."""
        for number in event.get("removed", ()):
            yield self._rows.pop(number)[0], None
        for number, symbol, *values in event.get("whole", ()):
            self._rows[number] = (symbol, dict(zip(self._fields, values, strict=True)))
            yield self._rows[number]
        for number, *values in event.get("changed", ()):
            symbol, row = self._rows[number]
            for name, value in zip(self._fields, values, strict=False):
                # `isinstance` would mistake a boolean for a number.
                if type(value) is not int:
                    row[name] = value
                elif value:
                    row[name] += value
            yield symbol, row


def is_sendable(symbol: str) -> bool:
    """Any other name is invalid, and could make the server refuse the whole edit."""
    return symbol.isprintable() and len(json.dumps(symbol)) <= NAME_BYTES_MAX


def in_parts(symbols: Iterable[str]) -> list[list[str]]:
    parts: list[list[str]] = []
    room = 0
    for symbol in symbols:
        size = len(json.dumps(symbol)) + len(", ")
        if size > room:
            parts.append([])
            room = PART_BYTES_MAX
        parts[-1].append(symbol)
        room -= size
    return parts
