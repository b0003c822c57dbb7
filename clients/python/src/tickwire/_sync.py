"""The reading client for programs without asyncio. The async client runs on a background thread, so the socket is read while the program works."""

from collections.abc import Callable, Iterable
from typing import Self

from ._client import Client, connect
from ._errors import TradesMissed
from ._loop_thread import LoopThread
from ._stream import Stream
from ._token import TokenSource
from ._values import Bar, Book, Quote, Status, Symbols, Trade, unique
from ._watchlist import Table, Watchlist


class SyncStream[T]:
    """A `Stream` for `for` and `with`."""

    def __init__(self, thread: LoopThread, stream: Stream[T]) -> None:
        self._thread = thread
        self._stream = stream

    @property
    def status(self) -> Status:
        return self._thread.call(lambda: self._stream.status)

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> T:
        try:
            return self._thread.wait(self._stream.__anext__)
        except StopAsyncIteration:
            raise StopIteration from None

    def close(self) -> None:
        """Unsubscribes. This also ends a loop over the stream in another thread."""
        if self._thread.is_open:
            self._thread.wait(self._stream.aclose)

    def __enter__(self) -> Self:
        self._thread.wait(self._stream.__aenter__)
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class SyncWatchlist(SyncStream[Table]):
    """A `Watchlist` for `for` and `with`."""

    _stream: Watchlist

    @property
    def table(self) -> Table:
        return self._thread.call(lambda: self._stream.table)

    def add(self, symbols: Symbols) -> None:
        self._thread.call(self._stream.add, unique(symbols))

    def remove(self, symbols: Symbols) -> None:
        self._thread.call(self._stream.remove, unique(symbols))


class SyncClient:
    """The methods of `Client` as blocking calls, which any thread can use."""

    def __init__(self, thread: LoopThread, client: Client) -> None:
        self._thread = thread
        self._client = client

    def quote(self, symbol: str) -> Quote:
        return self._thread.wait(lambda: self._client.quote(symbol))

    def tickers(self, symbols: Symbols, *, max_rate: str = "0s") -> SyncStream[Quote]:
        return SyncStream(self._thread, self._thread.call(self._client.tickers, unique(symbols), max_rate=max_rate))

    def watchlist(
        self, symbols: Symbols, fields: Iterable[str], *, max_rate: str = "250ms", named: Iterable[str] = ()
    ) -> SyncWatchlist:
        watchlist = self._thread.call(
            self._client.watchlist, unique(symbols), unique(fields), max_rate=max_rate, named=unique(named)
        )
        return SyncWatchlist(self._thread, watchlist)

    def trades(self, symbols: Symbols, *, on_gap: Callable[[TradesMissed], object] | None = None) -> SyncStream[Trade]:
        return SyncStream(self._thread, self._thread.call(self._client.trades, unique(symbols), on_gap=on_gap))

    def bars(self, symbols: Symbols, interval: str = "1m", *, price: str | None = None) -> SyncStream[Bar]:
        return SyncStream(self._thread, self._thread.call(self._client.bars, unique(symbols), interval, price=price))

    def books(self, symbols: Symbols, *, depth: int = 20, step: str | None = None, max_rate: str = "0s") -> SyncStream[Book]:
        return SyncStream(self._thread, self._thread.call(self._client.books, unique(symbols), depth=depth, step=step, max_rate=max_rate))

    def set_token(self, token: TokenSource) -> None:
        self._thread.call(self._client.set_token, token)

    def reconnect(self) -> None:
        self._thread.call(self._client.reconnect)

    def close(self) -> None:
        """Closes the socket and ends all streams."""
        self._thread.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


def connect_sync(
    url: str, *, token: TokenSource = None, socket_path: str = "/socket", allow_delayed: bool = False
) -> SyncClient:
    """Like `connect`, but blocking. It also works where an event loop is already running, as in a notebook.

    The client stays connected until `close` or the end of its `with` block, or until it and its streams are collected.
    """
    thread = LoopThread()
    try:
        client = thread.enter(connect(url, token=token, socket_path=socket_path, allow_delayed=allow_delayed))
    except BaseException:
        thread.close()
        raise
    return SyncClient(thread, client)
