"""Publishes quotes, trades and books. A record keeps its marks in each retry, so it never counts twice."""

import asyncio
import contextlib
import itertools
import json
import logging
import secrets
import time
from collections import deque
from collections.abc import AsyncIterator, Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from decimal import Decimal
from typing import Any

import aiohttp

from ._errors import OutcomeUnknown, PublishError, Rejected, Rejection, TickwireError
from ._requests import (
    authorization,
    backoff,
    base_address,
    microseconds,
    parse_object,
    problem,
    retry_after,
    unreachable,
)
from ._values import Fields

log = logging.getLogger("tickwire")

Number = Decimal | str | int | float
Time = datetime | str | int | float

# An answer lists only so many rejections, and an owner remembers twice as many trades.
BATCH_MAX = 1000
BATCH_BYTES = 1 << 20
QUEUED_MAX = 10_000
# A caller that awaits nothing else would never let the sender run. After BLOCKED_MAX, a call waits for it for up to SENDER_TURN.
BLOCKED_MAX = 0.05
SENDER_TURN = 0.25
REQUEST_TIMEOUT = aiohttp.ClientTimeout(total=10)
# For a record that may have arrived before, these refusals can mean that it has.
AMBIGUOUS = {"too_late", "unknown_trade"}
RECORD_KEYS = {
    "symbol", "ts", "bid", "ask", "bid_size", "ask_size", "last", "last_size",
    "trade", "side", "action", "effect", "auction",
}
WARNINGS_MAX = 100


def _plain(value: Any) -> Any:
    """Decimals and NumPy's numbers keep their shortest form. Other objects get the server's refusal."""
    return microseconds(value) if isinstance(value, datetime) else str(value)


def _is_missing(value: Any) -> bool:
    """Whether it stands for an empty cell of a DataFrame."""
    return value is None or (type(value) not in (str, int, bool, list, Decimal) and str(value) in ("nan", "NaT", "<NA>"))


def _named(fields: Mapping[str, Number | None] | None) -> Fields:
    """The server clears a field whose value is `NaN`."""
    if built_in := [name for name in fields or () if name in RECORD_KEYS]:
        raise ValueError(f"named has {built_in[0]}, which is no named field; give it as an argument")
    return {name: "NaN" if _is_missing(value) else value for name, value in (fields or {}).items()}


_encode = json.JSONEncoder(separators=(",", ":"), default=_plain).encode


@dataclass(slots=True)
class _Record:
    line: str
    may_have_arrived: bool = False

    def fields(self) -> Fields:
        fields: Fields = json.loads(self.line)
        return fields


class Publisher:
    """Its calls queue a record and return. A call that raises an earlier failure has not queued its own record."""

    _sender: asyncio.Task[None]

    def __init__(self, session: aiohttp.ClientSession, address: str, on_rejected: Callable[[Rejection], object] | None, retry_for: float) -> None:
        self._session = session
        self._address = address
        self._on_rejected = on_rejected
        self._retry_for = retry_for
        self._name = f"python-{secrets.token_hex(8)}"
        self._numbers = itertools.count(1)
        self._last_ts = 0
        self._blocked_since: float | None = None
        self._queue: deque[_Record] = deque()
        # The records of the request under way, or of its next try.
        self._batch: list[_Record] = []
        self._has_records = asyncio.Event()
        self._has_progress = asyncio.Event()
        # The failures that the next call raises.
        self._rejected: list[Rejection] = []
        self._unknown: list[Fields] = []
        self._cause: tuple[str, str] | None = None
        self._warnings: set[str] = set()

    async def quote(
        self,
        symbol: str,
        *,
        bid: Number | None = None,
        ask: Number | None = None,
        bid_size: Number | None = None,
        ask_size: Number | None = None,
        last: Number | None = None,
        ts: Time | None = None,
        named: Mapping[str, Number | None] | None = None,
    ) -> None:
        """Bid and ask replace the former ones together.

        `named` has fields such as `previous_close`, and needs no price. `None` clears one.
        """
        prices = {"bid": bid, "ask": ask, "bid_size": bid_size, "ask_size": ask_size, "last": last}
        await self._add(symbol, ts, {**_named(named), **prices})

    async def trade(
        self,
        symbol: str,
        *,
        price: Number | None = None,
        size: Number | None = None,
        id: str | float | None = None,
        side: str | None = None,
        ts: Time | None = None,
        action: str | None = None,
        effect: str | None = None,
        auction: str | None = None,
        named: Mapping[str, Number | None] | None = None,
    ) -> None:
        """`id` is that of the venue. Only with it, a trade also counts once if another publisher repeats it."""
        # A column of ids with empty cells has floats.
        if isinstance(id, float) and id.is_integer():
            id = int(id)
        terms = {"side": side, "action": action, "effect": effect, "auction": auction}
        trade = {"trade": True if _is_missing(id) else id, "last": price, "last_size": size}
        await self._add(symbol, ts, {**_named(named), **trade, **terms})

    async def book(
        self, symbol: str, *, bids: Iterable[Sequence[Number]], asks: Iterable[Sequence[Number]], partial: bool = False, ts: Time | None = None
    ) -> None:
        """A snapshot. Each level begins with its price and its size. `partial` says that the venue has further levels."""
        sides = {name: [[level[0], level[1]] for level in levels] for name, levels in (("bids", bids), ("asks", asks))}
        await self._add(symbol, ts, {"book": "snapshot", **sides, "partial": partial or None})

    async def halt(self, symbol: str, *, reason: str | None = None, ts: Time | None = None) -> None:
        """Marks trading in the symbol as halted, until `resume`."""
        await self._add(symbol, ts, {"status": "halted", "reason": reason})

    async def resume(self, symbol: str, *, ts: Time | None = None) -> None:
        """Ends a halt."""
        await self._add(symbol, ts, {"status": "trading"})

    async def flush(self) -> None:
        """Waits until each record has its result, and raises if one is not confirmed."""
        await self._drain()
        self._raise_failure()

    async def _add(self, symbol: str, ts: Time | None, fields: Fields) -> None:
        while len(self._queue) >= QUEUED_MAX:
            await self._progress()
        self._check_running()
        self._raise_failure()
        if ts is None:
            # A clock that is set back must not make quotes out of order.
            ts = self._last_ts = max(self._last_ts, time.time_ns() // 1000)
        elif _is_missing(ts):
            raise ValueError(f"ts is {ts}; give a time, or None for the present one")
        record = {name: value for name, value in fields.items() if value is not None and not _is_missing(value)}
        self._queue.append(_Record(_encode({"symbol": symbol, **record, "ts": ts, "publisher": self._name, "pseq": next(self._numbers)})))
        self._has_records.set()
        if self._blocked_since is not None and time.monotonic() - self._blocked_since > BLOCKED_MAX:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(SENDER_TURN):
                    await self._drain()
        if self._blocked_since is None:
            self._blocked_since = time.monotonic()
            asyncio.get_running_loop().call_soon(setattr, self, "_blocked_since", None)

    async def _drain(self) -> None:
        while self._queue or self._batch:
            await self._progress()

    async def _progress(self) -> None:
        self._check_running()
        self._has_progress.clear()
        await self._has_progress.wait()

    def _raise_failure(self) -> None:
        if self._cause is not None:
            kind: type[PublishError] = OutcomeUnknown if self._unknown else Rejected
            error = kind(*self._cause, self._rejected, self._unknown)
            self._cause = None
            self._rejected = []
            self._unknown = []
            raise error

    async def _run(self) -> None:
        """Sends one request at a time, because a quote with a lower `pseq` than an earlier one counts as a duplicate."""
        while True:
            await self._has_records.wait()
            size = 0
            while self._queue and len(self._batch) < BATCH_MAX and (not self._batch or size + len(self._queue[0].line) <= BATCH_BYTES):
                size += len(self._queue[0].line)
                self._batch.append(self._queue.popleft())
            if not self._queue:
                self._has_records.clear()
            self._has_progress.set()
            await self._deliver()
            self._has_progress.set()

    async def _deliver(self) -> None:
        deadline = time.monotonic() + self._retry_for
        tries = 0
        while self._batch:
            error, pause = await self._send()
            tries += 1
            if error is None:
                return
            if error.code == "body_too_large":
                self._give_up(error)
            elif error.is_refusal or time.monotonic() + pause >= deadline:
                self._batch += self._queue
                self._queue.clear()
                self._give_up(error)
            else:
                # Another node or connection is usually there at once.
                await asyncio.sleep(max(pause, backoff(tries - 1) if tries > 1 else 0))

    async def _send(self) -> tuple[TickwireError | None, float]:
        """Leaves the records to repeat in the batch. Returns the reason for that, and the pause that the server wants."""
        pause = 0.0
        try:
            status, body, pause = await self._post("\n".join(record.line for record in self._batch))
        except TickwireError as error:
            failure = error
        else:
            answer = parse_object(body)
            if status in (202, 429) and isinstance(rejections := answer.get("rejected"), list):
                self._warn(answer.get("warnings", []))
                return self._take_answer(rejections), pause
            failure = problem(self._address, status, body) if status != 202 else TickwireError("unreachable", "the answer cannot be read")
        for record in self._batch:
            record.may_have_arrived |= not failure.is_refusal
        return failure, pause

    async def _post(self, lines: str) -> tuple[int, bytes, float]:
        try:
            async with self._session.post(f"{self._address}/v1/quotes", data=lines.encode(), allow_redirects=False) as answer:
                return answer.status, await answer.read(), retry_after(answer.headers.get("retry-after"))
        except (aiohttp.ClientError, TimeoutError) as error:
            raise unreachable(self._address, error) from None

    def _warn(self, warnings: list[str]) -> None:
        """Logs each warning of the server once, for example that it ignores a field."""
        for warning in warnings:
            if warning not in self._warnings and len(self._warnings) < WARNINGS_MAX:
                self._warnings.add(warning)
                log.warning("%s", warning)

    def _take_answer(self, rejections: list[Fields]) -> TickwireError | None:
        batch, self._batch = self._batch, []
        reason = None
        for rejection in sorted(rejections, key=lambda it: it["index"]):
            record = batch[rejection["index"]]
            code = rejection["code"]
            if rejection["retryable"]:
                record.may_have_arrived |= code == "owner_unreachable"
                self._batch.append(record)
                reason = TickwireError(code, rejection["error"])
            elif record.may_have_arrived and code in AMBIGUOUS:
                self._unknown.append(record.fields())
                self._cause = self._cause or (code, rejection["error"])
            # A repeated quote or book yields to a newer one.
            elif not (record.may_have_arrived and code == "out_of_order"):
                self._reject(Rejection(record.fields(), code, rejection["error"]))
        return reason

    def _reject(self, rejection: Rejection) -> None:
        if self._on_rejected is not None:
            try:
                self._on_rejected(rejection)
                return
            except Exception:
                log.exception("on_rejected has failed")
        self._rejected.append(rejection)
        self._cause = self._cause or (rejection.code, f"{rejection.record['symbol']}: {rejection.message}")

    def _give_up(self, error: TickwireError) -> None:
        message = str(error).removeprefix(f"{error.code}: ")
        for record in self._batch:
            if record.may_have_arrived:
                self._unknown.append(record.fields())
            else:
                self._rejected.append(Rejection(record.fields(), error.code, message))
        self._batch = []
        self._cause = (error.code, message)

    async def _start(self) -> None:
        """A request without records finds a wrong address or key."""
        for tries_left in (2, 1, 0):
            error, _ = await self._send()
            if error is None:
                break
            if error.is_refusal or not tries_left:
                raise error
        self._sender = asyncio.create_task(self._run())
        self._sender.add_done_callback(lambda _: self._has_progress.set())

    async def _stop(self) -> None:
        self._sender.cancel()
        await asyncio.gather(self._sender, return_exceptions=True)
        if unconfirmed := len(self._queue) + len(self._batch) + len(self._rejected) + len(self._unknown):
            log.warning("the publisher was cancelled, and %d records are not confirmed", unconfirmed)

    def _check_running(self) -> None:
        if self._sender.done():
            cause = None if self._sender.cancelled() else self._sender.exception()
            raise TickwireError("closed", "the publisher is closed; use it inside `async with tickwire.publisher(...)`") from cause


@contextlib.asynccontextmanager
async def publisher(
    url: str, *, key: str | None = None, on_rejected: Callable[[Rejection], object] | None = None, retry_for: float = 30.0
) -> AsyncIterator[Publisher]:
    """At the end of the block, each record is confirmed, or a `PublishError` lists those that are not.

    Refused records raise at the next call, or go to `on_rejected`. A request is repeated for `retry_for` seconds.
    """
    headers = {**authorization(key), "content-type": "application/x-ndjson"}
    address = base_address(url)
    async with aiohttp.ClientSession(headers=headers, timeout=REQUEST_TIMEOUT, trust_env=True) as session:
        out = Publisher(session, address, on_rejected, retry_for)
        await out._start()
        try:
            try:
                yield out
            except Exception:
                await out.flush()
                raise
            await out.flush()
        finally:
            await out._stop()
