"""Reads and publishes prices, trades, bars and order books of Tickwire."""

from ._client import Client, connect
from ._errors import (
    OutcomeUnknown,
    PublishError,
    Rejected,
    Rejection,
    TickwireError,
    TradesMissed,
)
from ._history import read_bars
from ._publisher import Publisher, publisher
from ._stream import Stream
from ._values import Bar, Book, Quote, Status, Trade

__all__ = [
    "Bar",
    "Book",
    "Client",
    "OutcomeUnknown",
    "PublishError",
    "Publisher",
    "Quote",
    "Rejected",
    "Rejection",
    "Status",
    "Stream",
    "TickwireError",
    "Trade",
    "TradesMissed",
    "connect",
    "publisher",
    "read_bars",
]
