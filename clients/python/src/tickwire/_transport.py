"""Carries the messages of a socket over a WebSocket, or by long polling where WebSockets are blocked."""

import asyncio
import base64
import contextlib
import logging
import secrets
from collections.abc import Callable
from types import SimpleNamespace

import aiohttp

from ._errors import TickwireError
from ._requests import parse_object, unreachable
from ._values import Fields

log = logging.getLogger("tickwire")

DIAL_TIMEOUT = 10.0
MESSAGE_BYTES_MAX = 32 << 20
COMPRESSION_WINDOW_BITS = 15
# The server drops further messages of a request.
POST_MESSAGES_MAX = 100
# After these errors, something between the client and the server may have blocked the upgrade.
BLOCKED = ("socket_failed", "unreachable", "not_an_upgrade")
CLOSED = (aiohttp.WSMsgType.CLOSE, aiohttp.WSMsgType.CLOSING, aiohttp.WSMsgType.CLOSED)
REASON = "x-tickwire-reason"
SESSION_TOKEN = "x-phoenix-longpoll-token"
SESSION_LIMIT = "session_limit"
SESSION_LIMIT_CLOSE_CODE = 4409


class WebSocket:
    def __init__(self, socket: aiohttp.ClientWebSocketResponse) -> None:
        self._socket = socket
        self.is_over_limit = False

    async def read(self, receive: Callable[[str], None]) -> None:
        """aiohttp answers pings in this loop, which tells the server how far the client has read."""
        while (message := await self._socket.receive()).type not in CLOSED:
            if message.type is aiohttp.WSMsgType.TEXT:
                receive(message.data)
        self.is_over_limit = message.data == SESSION_LIMIT_CLOSE_CODE

    async def write(self, outbox: asyncio.Queue[str]) -> None:
        while True:
            # Only `read` ends a closed socket, because it may not have reached the close code yet.
            with contextlib.suppress(ConnectionError):
                await self._socket.send_str(await outbox.get())

    async def close(self) -> None:
        await self._socket.close()


class LongPoll:
    """It ends with the first failed request, because the server never repeats a response."""

    def __init__(self, session: aiohttp.ClientSession, url: str, session_token: str) -> None:
        self._session = session
        self._url = url
        self._headers = {SESSION_TOKEN: session_token, "cache-control": "no-store"}
        self.is_over_limit = False

    async def read(self, receive: Callable[[str], None]) -> None:
        while True:
            async with self._session.get(self._url, headers=self._headers) as response:
                body = await self._read_body(response)
            if body.get("status") not in (200, 204):
                return
            for message in body["messages"]:
                receive(message)

    async def write(self, outbox: asyncio.Queue[str]) -> None:
        headers = self._headers | {"content-type": "application/x-ndjson"}
        while True:
            messages = [await outbox.get()]
            while len(messages) < POST_MESSAGES_MAX and not outbox.empty():
                messages.append(outbox.get_nowait())
            async with self._session.post(self._url, headers=headers, data="\n".join(messages).encode()) as response:
                if (await self._read_body(response)).get("status") != 200:
                    return

    async def close(self) -> None:
        """A session expires when it is no longer polled."""

    async def _read_body(self, response: aiohttp.ClientResponse) -> Fields:
        body = parse_object(await response.read())
        self.is_over_limit |= body.get("reason") == SESSION_LIMIT
        return body


Transport = WebSocket | LongPoll


class Dialer:
    def __init__(self, session: aiohttp.ClientSession, address: str, socket_path: str) -> None:
        self._session = session
        self._address = address
        self._endpoint = address + socket_path
        self._had_websocket = False
        # By this name, the server knows which socket a new one replaces.
        self._name = secrets.token_hex(8)

    async def dial(self, token: str) -> Transport:
        try:
            socket = await self._upgrade(token)
        except TickwireError as error:
            polling = await self._open_session(token) if error.code in BLOCKED else None
            if polling is None:
                raise
            if self._had_websocket:
                # More likely, an outage has ended between the two requests.
                self._had_websocket = False
                return await self.dial(token)
            log.warning("using long polling, because the WebSocket failed: %s", error)
            return polling
        self._had_websocket = True
        return socket

    async def _upgrade(self, token: str) -> WebSocket:
        # A parameter would be part of the address, and so appear in the logs of proxies.
        bearer = "base64url.bearer.phx." + base64.b64encode(token.encode()).decode().rstrip("=")
        protocols = ["phoenix", bearer, f"tickwire_client.{self._name}"] if token else []
        url = f"{self._endpoint}/websocket?vsn=2.0.0"
        try:
            async with asyncio.timeout(DIAL_TIMEOUT):
                closing = aiohttp.ClientWSTimeout(ws_close=1)
                opening = self._session.ws_connect(url, protocols=protocols, max_msg_size=MESSAGE_BYTES_MAX, timeout=closing, compress=COMPRESSION_WINDOW_BITS)
                return WebSocket(await opening)
        except aiohttp.WSServerHandshakeError as error:
            # Its text and its request contain the token.
            reason = error.headers.get(REASON) if error.headers else None
            code = reason or ("socket_failed" if error.status < 500 else "unreachable")
            raise TickwireError(code, f"{url} has answered the upgrade with the status {error.status}", error.status) from None
        except (aiohttp.ClientError, TimeoutError) as error:
            raise unreachable(self._address, error) from None

    async def _open_session(self, token: str) -> LongPoll | None:
        """Returns `None` if long polling is unavailable too."""
        url = f"{self._endpoint}/longpoll?vsn=2.0.0" + (f"&tickwire_client={self._name}" if token else "")
        headers = {"x-phoenix-authtoken": token} if token else {}
        try:
            # Another host must not get the token through a redirect.
            async with asyncio.timeout(DIAL_TIMEOUT), self._session.get(url, headers=headers, allow_redirects=False) as response:
                body = parse_object(await response.read())
        except (aiohttp.ClientError, TimeoutError, ValueError):
            return None
        if body.get("status") == 410 and "token" in body:
            return LongPoll(self._session, url, body["token"])
        if body.get("status") in (403, 500) and REASON in response.headers:
            raise TickwireError(response.headers[REASON], f"{url} has refused to open a session", 403 if response.ok else response.status)
        return None


def new_session() -> aiohttp.ClientSession:
    tracing = aiohttp.TraceConfig()
    tracing.on_request_headers_sent.append(_forbid_repeated_poll)
    return aiohttp.ClientSession(trust_env=True, trace_configs=[tracing])


async def _forbid_repeated_poll(_session: aiohttp.ClientSession, request: SimpleNamespace, sent: aiohttp.TraceRequestHeadersSentParams) -> None:
    """aiohttp silently repeats a GET whose connection breaks, which would hide the loss of the first response's messages."""
    if SESSION_TOKEN in sent.headers:
        if hasattr(request, "was_sent"):
            raise aiohttp.ClientConnectionError("the response to a poll was lost")
        request.was_sent = True
