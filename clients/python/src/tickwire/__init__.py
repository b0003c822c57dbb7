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
from ._row import Row
from ._stream import Stream
from ._sync import SyncClient, SyncStream, SyncWatchlist, connect_sync
from ._values import Bar, Book, Quote, Status, Trade, delay_label
from ._watchlist import Watchlist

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
    "Row",
    "Status",
    "Stream",
    "SyncClient",
    "SyncStream",
    "SyncWatchlist",
    "TickwireError",
    "Trade",
    "TradesMissed",
    "Watchlist",
    "connect",
    "connect_sync",
    "delay_label",
    "publisher",
    "read_bars",
]
