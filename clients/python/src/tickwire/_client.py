"""The client that reads."""

import asyncio
import re
from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import aclosing, asynccontextmanager

from ._bars import BarsSource
from ._connection import Connection
from ._errors import TickwireError, TradesMissed
from ._list_tickers import ticker_sources
from ._newest import BookSource
from ._requests import base_address
from ._stream import Stream
from ._token import Token, TokenSource
from ._trades import TradesSource
from ._transport import new_session
from ._values import Bar, Book, Quote, Symbols, Trade, unique
from ._watchlist import Watchlist

UNITS_MS = {"ms": 1, "s": 1000, "m": 60_000}
QUOTE_TIMEOUT = 10


def _names(symbols: Symbols) -> list[str]:
    names = unique(symbols)
    if not names:
        raise ValueError("a stream needs at least one symbol")
    return names


def _rate_ms(max_rate: str) -> int:
    match = re.fullmatch(r"(\d+(?:\.\d+)?) ?(ms|s|m)", str(max_rate))
    if match is None or (rate_ms := round(float(match[1]) * UNITS_MS[match[2]])) > UNITS_MS["m"]:
        raise ValueError(f'max_rate is {max_rate!r}, expected a time such as "250ms", up to "1m"')
    return rate_ms


class Client:
    """Its streams share one socket, and continue after a reconnect."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection

    async def quote(self, symbol: str) -> Quote:
        """The latest quote, which is `live` or `stale`. Raises `unknown_symbol` if there is none, and `unreachable` after 10 s without a response."""
        try:
            async with asyncio.timeout(QUOTE_TIMEOUT), aclosing(self.tickers([symbol])) as quotes:
                quote = await anext(quotes)
                while quote.status not in ("live", "stale"):
                    quote = await anext(quotes)
        except TimeoutError:
            raise TickwireError("unreachable", f"the server has not sent the quote of {symbol} within {QUOTE_TIMEOUT} s") from None
        if quote.error and not quote.raw:
            raise quote.error
        return quote

    def tickers(self, symbols: Symbols, *, max_rate: str = "0s") -> Stream[Quote]:
        """The newest quote of each symbol, also when only its status changes."""
        return Stream(self._connection, ticker_sources(self._connection, _names(symbols), _rate_ms(max_rate)))

    def watchlist(
        self, symbols: Symbols, fields: Iterable[str], *, max_rate: str = "250ms", named: Iterable[str] = ()
    ) -> Watchlist:
        """A table with these fields for up to 5,000 symbols. It may start empty. `named` adds declared fields."""
        watchlist = Watchlist(self._connection, fields, _rate_ms(max_rate), named)
        watchlist.add(symbols)
        return watchlist

    def trades(self, symbols: Symbols, *, on_gap: Callable[[TradesMissed], object] | None = None) -> Stream[Trade]:
        """Each trade, correction and cancellation after the join. A loss raises `TradesMissed`, or goes to `on_gap`."""
        return Stream(self._connection, (TradesSource(self._connection, symbol, on_gap) for symbol in _names(symbols)))

    def bars(self, symbols: Symbols, interval: str = "1m", *, price: str | None = None) -> Stream[Bar]:
        """The newest 100 bars, and then new and changed ones. `price` is `mid` or `trade`."""
        return Stream(self._connection, (BarsSource(self._connection, symbol, interval, price) for symbol in _names(symbols)))

    def books(self, symbols: Symbols, *, depth: int = 20, step: str | None = None, max_rate: str = "0s") -> Stream[Book]:
        """The newest view of each book. `step` groups the prices."""
        rate_ms = _rate_ms(max_rate)
        view = f"@{depth}@{step}" if step else f"@{depth}"
        return Stream(self._connection, (BookSource(self._connection, symbol, f"book:{symbol}{view}", rate_ms) for symbol in _names(symbols)))

    def set_token(self, token: TokenSource) -> None:
        """Replaces the `token` of `connect` after a login, a logout (`None`) or a change of permissions.

        A function is called anew, even if it is the same one. Streams give no prices until the server has admitted the new user to them.
        """
        self._connection.change_user(Token(token))

    def reconnect(self) -> None:
        """Opens a new socket and keeps the streams. After `session_limit`, call it when the user asks, because it can end their other session."""
        self._connection.reconnect()


@asynccontextmanager
async def connect(
    url: str, *, token: TokenSource = None, socket_path: str = "/socket", allow_delayed: bool = False
) -> AsyncIterator[Client]:
    """Opens the socket, or raises why that fails.

    `token` can be a function, also an async one. It is called before its token expires, and returns `None` if nobody is logged in.
    With `allow_delayed`, every stream gives the delayed copy of a symbol if the user may only see that. Its values then have `delay`.
    """
    address = base_address(url)
    async with new_session() as session:
        connection = Connection(session, address, socket_path, Token(token), allows_delayed=allow_delayed)
        try:
            await connection.open()
            yield Client(connection)
        finally:
            await connection.close()
