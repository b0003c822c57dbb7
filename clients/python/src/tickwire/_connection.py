"""The socket of a client: the Phoenix format, joins, heartbeats, tokens and reconnects."""

import asyncio
import itertools
import json
import logging
import time
from collections.abc import Coroutine, Mapping
from typing import Any

import aiohttp

from ._channel import Channel, Listener
from ._errors import TickwireError
from ._heartbeat import Heartbeat
from ._requests import authorization, backoff, parse_object, problem, unreachable
from ._token import Token
from ._transport import SESSION_LIMIT, Dialer, Transport
from ._values import Fields

log = logging.getLogger("tickwire")

REQUEST_TIMEOUT = aiohttp.ClientTimeout(total=30)
TOO_MANY_TOPICS = "too many channels joined"
# After these refusals, a later join can succeed.
TEMPORARY = {"busy", "owner_unreachable", "join timeout", "join crashed", "logic_unavailable", "too_many_derived_topics", "too_many_book_views"}


class Connection:
    def __init__(
        self, session: aiohttp.ClientSession, address: str, socket_path: str, token: Token, *, allows_delayed: bool
    ) -> None:
        # Whether joins accept the delayed copy of their topic.
        self.allows_delayed = allows_delayed
        self._session = session
        self._address = address
        self._dialer = Dialer(session, address, socket_path)
        self._token = token
        self._channels: dict[str, Channel] = {}
        self._refs = map(str, itertools.count(1))
        self._tasks: set[asyncio.Task[None]] = set()
        self._socket: Transport | None = None
        # It has a few messages for each topic, and ends with its socket.
        self._outbox: asyncio.Queue[str] = asyncio.Queue()
        self._requests: dict[str | None, asyncio.Future[str | None]] = {}
        self._last_leave_ref = 0
        self.heartbeat = self._new_heartbeat()
        # The token that the server has for this socket, and the reference of the message that has brought it.
        self._sent_token = ""
        self._token_ref: str | None = None
        self._runner: asyncio.Task[None]
        self._is_closed = False
        # Set after `session_limit`. Only the application may reconnect then, or two clients would keep displacing each other.
        self._over_limit: TickwireError | None = None

    async def open(self) -> None:
        """The first dial. Only its failure is raised."""
        self._runner = self.spawn(self._run(await self._dial()))
        # A task that is cancelled before its first step would leave the socket open.
        await asyncio.sleep(0)

    def change_user(self, token: Token) -> None:
        """Replaces the socket, because the server ties it to one user."""
        self._token = token
        self.reconnect()
        for channel in self._channels.values():
            for listener in channel.listeners:
                listener.withhold()

    def reconnect(self) -> None:
        if self._is_closed:
            raise TickwireError("closed", "the client is closed")
        self._over_limit = None
        self._socket = None
        self._runner.cancel()
        self._runner = self.spawn(self._run(None))
        for channel in self._channels.values():
            channel.refusal = None
            channel.interrupt("connecting")

    async def close(self) -> None:
        self._is_closed = True
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        for channel in self._channels.values():
            channel.interrupt("refused", TickwireError("closed", "the client is closed"))

    def spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    async def get(self, path: str, query: Mapping[str, str | int]) -> Fields:
        """If the user changes in the meantime, the request is repeated for the new one."""
        while True:
            token = self._token
            text = await token.get()
            if token is self._token:
                fields = await self._get_with(text, path, query)
                if token is self._token:
                    return fields

    async def _get_with(self, token: str, path: str, query: Mapping[str, str | int]) -> Fields:
        try:
            async with self._session.get(self._address + path, params=query, headers=authorization(token), timeout=REQUEST_TIMEOUT) as answer:
                body = await answer.read()
        except (aiohttp.ClientError, TimeoutError) as error:
            raise unreachable(self._address, error) from None
        if answer.status == 200 and (fields := parse_object(body)):
            return fields
        if answer.status == 401:
            self._token.reject(token)
        raise problem(self._address, answer.status, body)

    def listen(self, topic: str, reply_key: str, params: Fields, listener: Listener, rate_ms: int) -> Channel:
        if self._is_closed:
            raise TickwireError("closed", "the client is closed; read its streams inside `async with tickwire.connect(...)`")
        channel = self._channels.setdefault(topic, Channel(topic, reply_key, params))
        channel.listeners[listener] = rate_ms
        # The new listener needs a reply. The others skip what they know of it.
        self._join(channel)
        if self._over_limit:
            # The listener is not ready for a call until this one has returned.
            asyncio.get_running_loop().call_soon(self._report_limit)
        return channel

    def leave(self, topic: str, listener: Listener) -> None:
        channel = self._channels[topic]
        rate_ms = channel.listeners.pop(listener)
        if not channel.listeners:
            del self._channels[topic]
            if channel.join_ref:
                self._send_leave(channel)
        elif rate_ms < channel.rate_ms and not channel.refusal:
            self._join(channel)

    def request(self, join_ref: str | None, topic: str, event: str, payload: Fields) -> asyncio.Future[str | None]:
        """The result is the code of a refusal, or `None`. The caller must cancel it when its channel is interrupted."""
        ref = self._send(join_ref, topic, event, payload)
        reply = self._requests[ref] = asyncio.get_running_loop().create_future()
        reply.add_done_callback(lambda _: self._requests.pop(ref))
        return reply

    async def _dial(self) -> Transport:
        token = await self._token.get()
        try:
            return await self._dial_with(token)
        except TickwireError as error:
            if not token or error.http_status not in (401, 403) or not self._token.reject(token):
                raise
        return await self._dial_with(await self._token.get())

    async def _dial_with(self, token: str) -> Transport:
        self._sent_token = token
        return await self._dialer.dial(token)

    async def _run(self, socket: Transport | None) -> None:
        tries = 0
        while True:
            try:
                socket = socket or await self._dial()
            except TickwireError as error:
                self._interrupt(error)
            else:
                opened = time.monotonic()
                await self._serve(socket)
                if socket.is_over_limit:
                    self._over_limit = TickwireError(SESSION_LIMIT, "the user has too many connections; call reconnect() to try again")
                    return self._report_limit()
                socket = None
                tries = 0 if time.monotonic() - opened > 1 else tries
                self._interrupt(None)
            tries += 1
            await asyncio.sleep(backoff(tries))

    def _report_limit(self) -> None:
        if self._over_limit and not self._is_closed:
            self._interrupt(self._over_limit)

    def _interrupt(self, error: TickwireError | None) -> None:
        # During an outage, a proxy can answer with any status. A function for tokens can return a newer one later.
        temporary = ("socket_failed", "token_expired") if self._token.is_renewable else ("socket_failed",)
        is_refused = error is not None and (error.is_refusal or error is self._over_limit) and error.code not in temporary
        for channel in self._channels.values():
            if not channel.refusal:
                channel.interrupt("refused" if is_refused else "offline", error)

    async def _serve(self, socket: Transport) -> None:
        """Returns when the socket has ended."""
        self._socket = socket
        self._outbox = asyncio.Queue()
        self.heartbeat = self._new_heartbeat()
        for channel in self._channels.values():
            self._join(channel)
        reading = socket.read(lambda message: self._receive(*json.loads(message)) if socket is self._socket else None)
        tasks = [asyncio.create_task(work) for work in (reading, socket.write(self._outbox), self.heartbeat.run(), self._renew_tokens())]
        try:
            done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            for error in (task.exception() for task in done):
                if error and not isinstance(error, aiohttp.ClientError | OSError):
                    log.error("the socket has failed, and connects again", exc_info=error)
        finally:
            self._socket = None
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, socket.close(), return_exceptions=True)

    def _new_heartbeat(self) -> Heartbeat:
        return Heartbeat(send=lambda: self._send(None, "phoenix", "heartbeat", {}), changed=self._recheck)

    def _recheck(self) -> None:
        for channel in self._channels.values():
            for listener in channel.listeners:
                listener.recheck()

    async def _renew_tokens(self) -> None:
        """Returns if only a new socket can bring the token."""
        failures = 0
        while True:
            await asyncio.sleep(backoff(failures) if failures else min(self._token.due_at - time.time(), 1))
            try:
                token = await self._token.get()
                failures = 0
            except TickwireError as error:
                log.warning("%s", error)
                failures += 1
                continue
            if token == self._sent_token:
                continue
            channels = self._channels.values()
            if joined := next((channel for channel in channels if channel.is_joined), None):
                self._sent_token = token
                self._token_ref = self._send(joined.join_ref, joined.topic, "access_token", {"access_token": token})
            elif not any(channel.join_ref for channel in channels):
                return

    def _send(self, join_ref: str | None, topic: str, event: str, payload: Fields) -> str:
        ref = next(self._refs)
        if self._socket:
            self._outbox.put_nowait(json.dumps([ref if event == "phx_join" else join_ref, ref, topic, event, payload]))
        return ref

    def _send_leave(self, channel: Channel) -> None:
        self._last_leave_ref = int(self._send(channel.join_ref, channel.topic, "phx_leave", {}))

    def _join(self, channel: Channel) -> None:
        channel.is_joined = False
        channel.refusal = None
        if self._socket:
            channel.join_ref = self._send(None, channel.topic, "phx_join", channel.join_params())

    def _receive(self, join_ref: str | None, ref: str | None, topic: str, event: str, payload: Fields) -> None:
        self.heartbeat.heard(ref)
        if ref and ref == self._token_ref and event == "phx_reply":
            return self._token_answered(payload["status"] == "ok")
        if event == "phx_reply" and (reply := self._requests.get(ref)) and not reply.done():
            return reply.set_result(None if payload["status"] == "ok" else payload["response"].get("reason", "refused"))
        channel = self._channels.get(topic)
        if channel is None or join_ref not in (None, channel.join_ref):
            return
        if event == "phx_reply":
            if ref == channel.join_ref:
                self._join_answered(channel, payload["status"] == "ok", payload["response"])
        elif event == "phx_close":
            self._refuse(channel, "unauthorized", "the right to it has ended")
        elif event == "phx_error":
            self._retry(channel, None)
        # A push before the reply belongs to the previous join, and the reply contains it.
        elif channel.is_joined:
            channel.deliver(event, payload)

    def _token_answered(self, is_accepted: bool) -> None:
        if not is_accepted:
            raise ConnectionResetError("a new socket must bring the token")
        for channel in self._channels.values():
            if channel.refusal:
                self._join(channel)

    def _join_answered(self, channel: Channel, is_ok: bool, reply: Fields) -> None:
        if not is_ok and reply.get("reason") == TOO_MANY_TOPICS and int(channel.join_ref or 0) < self._last_leave_ref:
            # Another topic has made room since.
            self._join(channel)
        elif not is_ok:
            self._refuse(channel, reply.get("reason", "refused"), reply.get("message", ""))
        elif channel.reply_key not in reply:
            self._send_leave(channel)
            self._refuse(channel, "wrong_topic", "a [[channel]] of the server uses this name for something else")
        else:
            channel.is_joined = True
            channel.tries = 0
            channel.deliver("reply", reply)

    def _refuse(self, channel: Channel, code: str, detail: str) -> None:
        error = TickwireError(code, f"the server refused {channel.topic}. {detail}".strip())
        if code in TEMPORARY:
            return self._retry(channel, error)
        channel.refusal = code
        channel.interrupt("refused", error)

    def _retry(self, channel: Channel, error: TickwireError | None) -> None:
        async def rejoin() -> None:
            await asyncio.sleep(backoff(channel.tries))
            if channel.listeners and not (channel.join_ref or channel.refusal):
                self._join(channel)

        channel.tries += 1
        channel.interrupt("offline", error)
        self.spawn(rejoin())
