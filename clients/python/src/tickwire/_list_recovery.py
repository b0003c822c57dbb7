"""Finds out when a watchlist is up to date again after its socket has stalled.

The server pauses a list that is not being read, so the reply to a heartbeat can overtake its changes. It then sends the changed rows in turn. All of
them have therefore arrived once the list falls quiet, or once a row arrives for the second time.
"""

import asyncio
from collections.abc import Callable

from ._connection import Connection

# The time that the server gets to resume a list.
RESUME = 0.1


class Recovery:
    def __init__(self, connection: Connection, recovered: Callable[[], None]) -> None:
        self.is_behind = False
        self._connection = connection
        self._recovered = recovered
        self._task: asyncio.Task[None] | None = None
        self._rows = 0
        self._symbols: set[str] = set()

    def start(self) -> None:
        heartbeat = self._connection.heartbeat
        is_behind = heartbeat.is_late() or self.is_behind
        self.stop()
        self.is_behind = is_behind
        if not heartbeat.is_late():
            self._task = self._connection.spawn(self._run())
            heartbeat.hold_readers(self._task)

    def stop(self) -> None:
        self.is_behind = False
        if self._task:
            self._task.cancel()
            self._task = None

    def count(self, symbol: str) -> None:
        if self._task:
            self._rows += 1
            self._symbols.add(symbol)

    async def _run(self) -> None:
        # Rows that precede this reply may date from before the pause.
        await self._round_trip()
        self._rows = 0
        self._symbols.clear()
        while True:
            before = self._rows
            await asyncio.sleep(RESUME)
            await self._round_trip()
            if self._rows == before or self._rows > len(self._symbols):
                break
        self._task = None
        self.is_behind = False
        self._recovered()

    async def _round_trip(self) -> None:
        await self._connection.request(None, "phoenix", "heartbeat", {})
