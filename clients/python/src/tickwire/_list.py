"""The channel of a watchlist. It keeps the server's list equal to its members, and passes each row to its member."""

import asyncio
import contextlib
import itertools
from collections.abc import Callable, Iterable
from typing import Protocol

from ._channel import Channel, Listener
from ._connection import Connection
from ._errors import TickwireError
from ._list_wire import RowDecoder, in_parts, is_sendable
from ._requests import backoff
from ._values import Fields, Status

ROWS_MAX = 5000
RATE_MS_MIN = 20

_numbers = itertools.count(1)


class Member(Listener, Protocol):
    """One symbol of a list. It receives the event `row`, unless it has joined the symbol's own topics instead."""

    symbol: str
    has_topics: bool

    def leave_list(self, refusal: TickwireError) -> None:
        """The server has refused the whole list."""

    def return_to_list(self) -> None:
        """The list is about to send the symbol's row."""

    def refuse(self, error: TickwireError) -> None: ...


class ListChannel:
    def __init__(self, connection: Connection, fields: Iterable[str], rate_ms: int) -> None:
        self.members: dict[str, Member] = {}
        # Exists while the server has paused the list for a slow client, or is catching up.
        self._recovery: asyncio.Future[None] | None = None
        # Reports why the whole list is unavailable, or `None` when it works.
        self.on_link: Callable[[Status | None, TickwireError | None], None] = lambda _status, _error: None
        self._connection = connection
        self._fields = list(fields)
        self._rate_ms = max(rate_ms, RATE_MS_MIN)
        self._channel: Channel | None = None
        # Why the server has refused the whole list, until it accepts a join.
        self._refusal: TickwireError | None = None
        self._refused: set[str] = set()
        self._edited = asyncio.Event()
        # The rest belongs to one join. `_listed` has the members for which the server has accepted a symbol.
        self._listed: dict[str, Member] = {}
        self._decoder = RowDecoder([])
        self._editor: asyncio.Task[None] | None = None

    @property
    def is_open(self) -> bool:
        return self._channel is not None

    @property
    def is_behind(self) -> bool:
        return self._recovery is not None

    def open(self) -> None:
        self._recall_members()
        self._channel = self._connection.listen(f"$watchlist:{next(_numbers)}", "fields", {"fields": self._fields}, self, self._rate_ms)

    def close(self) -> None:
        self._end_join()
        if self._channel:
            self._connection.leave(self._channel.topic, self)
            self._channel = None

    def add(self, member: Member) -> None:
        self.members[member.symbol] = member
        self._edited.set()
        if self._refusal:
            member.leave_list(self._refusal)

    def remove(self, symbol: str) -> None:
        del self.members[symbol]
        self._refused.discard(symbol)
        self._edited.set()

    def receive(self, event: str, payload: Fields) -> None:
        if event == "reply":
            if self._refusal:
                self._recall_members()
            self._listed = {}
            self._decoder = RowDecoder(payload["fields"])
            self._editor = self._connection.spawn(self._keep_editing())
            self.on_link(None, None)
        elif event == "status":
            self._set_behind(payload["state"] != "ok")
            self.recheck()
        elif event == "rows":
            for symbol, row in self._decoder.apply(payload):
                if member := self.members.get(symbol):
                    self._deliver(member, row)

    def interrupt(self, status: Status, error: TickwireError | None) -> None:
        self._end_join()
        if error and self._channel and self._channel.refusal:
            # A list needs no permission, so only another server can accept it. Until then, it must still learn of outages.
            self._channel.refusal = None
            return self._release_members(error)
        if status != "offline":
            self._refused.clear()
        for member in self.members.values():
            if not member.has_topics and member.symbol not in self._refused:
                member.interrupt(status, error)
        self.on_link(status, error)

    def recheck(self) -> None:
        for member in self.members.values():
            member.recheck()

    def withhold(self) -> None:
        for member in self.members.values():
            member.withhold()

    def _set_behind(self, is_behind: bool) -> None:
        if self._recovery:
            self._recovery.set_result(None)
            self._recovery = None
        if is_behind:
            self._recovery = asyncio.get_running_loop().create_future()
            self._connection.heartbeat.hold_readers(self._recovery)

    def _release_members(self, refusal: TickwireError) -> None:
        self._refusal = refusal
        for member in self.members.values():
            member.leave_list(refusal)
        self.on_link(None, None)

    def _recall_members(self) -> None:
        self._refusal = None
        for member in self.members.values():
            member.return_to_list()

    def _end_join(self) -> None:
        self._set_behind(False)
        if self._editor:
            self._editor.cancel()
            self._editor = None

    def _deliver(self, member: Member, row: Fields | None) -> None:
        if row is None:
            # The symbol was removed and added again, so its new row follows.
            member.interrupt("connecting", None)
        elif row["status"] in ("ok", "stale"):
            self._refused.discard(member.symbol)
            member.receive("row", row)
        else:
            self._refuse(member, row["status"])

    def _refuse(self, member: Member, code: str) -> None:
        if self.members.get(member.symbol) is member:
            self._refused.add(member.symbol)
            member.refuse(TickwireError(code, f"the server refused {member.symbol}"))

    async def _keep_editing(self) -> None:
        """Only one round of edits is under way at a time, however often the members change."""
        failures = 0
        while True:
            self._edited.clear()
            is_done = await self._send_removals() and await self._send_additions()
            failures = 0 if is_done else failures + 1
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(backoff(failures) if failures else None):
                    await self._edited.wait()

    async def _send_removals(self) -> bool:
        codes = await self._push("remove", [symbol for symbol, member in self._listed.items() if self.members.get(symbol) is not member])
        for symbol, code in codes.items():
            if code is None:
                del self._listed[symbol]
        return not any(codes.values())

    async def _send_additions(self) -> bool:
        new: dict[str, Member] = {}
        for symbol, member in self.members.items():
            if symbol in self._listed:
                continue
            if not is_sendable(symbol):
                self._refuse(member, "unknown_symbol")
            elif len(self._listed) + len(new) < ROWS_MAX:
                new[symbol] = member
            # Otherwise, the next round may make room.
            elif not self._edited.is_set():
                self._refuse(member, "watchlist_full")
        codes = await self._push("add", new)
        for symbol, code in codes.items():
            if code is None:
                self._listed[symbol] = new[symbol]
            elif code != "busy":
                self._refuse(new[symbol], code)
        return not any(codes.values())

    async def _push(self, event: str, symbols: Iterable[str]) -> dict[str, str | None]:
        """Returns the code of the refusal for each symbol, or `None` if it was accepted."""
        channel = self._channel
        assert channel is not None
        parts = in_parts(symbols)
        codes = await asyncio.gather(*(self._connection.request(channel.join_ref, channel.topic, event, {"symbols": part}) for part in parts))
        return {symbol: code for part, code in zip(parts, codes, strict=True) for symbol in part}
