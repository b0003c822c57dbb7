"""gRPC calls that only count their messages: subscriptions, and links like those of edge nodes. Both cost the reader the same."""

import time

from bench_tickers import connected, received

DATA, HEADERS, RESET, SETTINGS, PING, GOAWAY, WINDOW_UPDATE = 0, 1, 3, 4, 6, 7, 8
END_STREAM = ACK = 1
END_HEADERS = 4
INITIAL_WINDOW_SIZE = 4
# No run fills this window, so it needs no updates.
WINDOW = (1 << 30).to_bytes(4, "big")
# Numbers of fields in edge.proto.
CORE_FRAMES, CORE_MARK, EDGE_RECEIVED = 1, 11, 9
CONFIRM_BYTES = 2048


def varint(number: int) -> bytes:
    return bytes([number]) if number < 0x80 else bytes([number & 0x7F | 0x80]) + varint(number >> 7)


def field(number: int, content: bytes) -> bytes:
    return varint(number << 3 | 2) + varint(len(content)) + content


def number_field(number: int, value: int) -> bytes:
    return varint(number << 3) + varint(value)


class Call:
    """One HTTP/2 connection with one call."""

    def __init__(self, address: str, path: str, headers: dict[str, str]) -> None:
        self.socket = connected(address)
        self.messages = 0
        self._frames = self._body = b""
        self.socket.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
        self._write(SETTINGS, 0, 0, INITIAL_WINDOW_SIZE.to_bytes(2, "big") + WINDOW)
        self._write(WINDOW_UPDATE, 0, 0, WINDOW)
        request = {":method": "POST", ":scheme": "http", ":path": path, ":authority": address, "content-type": "application/grpc", **headers}
        # HPACK's literals, for texts of less than 127 bytes.
        literals = (bytes([0, len(name), *name.encode(), len(value), *value.encode()]) for name, value in request.items())
        self._write(HEADERS, END_HEADERS, 1, b"".join(literals))

    def _write(self, kind: int, flags: int, stream: int, payload: bytes) -> None:
        self.socket.sendall(len(payload).to_bytes(3, "big") + bytes([kind, flags]) + stream.to_bytes(4, "big") + payload)

    def send(self, message: bytes, flags: int = 0) -> None:
        self._write(DATA, flags, 1, b"\0" + len(message).to_bytes(4, "big") + message)

    def read(self, now: float) -> None:
        self._frames += received(self.socket)
        while len(self._frames) >= (end := 9 + int.from_bytes(self._frames[:3], "big")):
            frame, self._frames = self._frames[:end], self._frames[end:]
            kind, flags = frame[3:5]
            assert kind not in (RESET, GOAWAY) and not (kind == HEADERS and flags & END_STREAM), "the node has ended a call"
            if kind == DATA:
                self._body += frame[9:]
            elif kind in (SETTINGS, PING) and not flags & ACK:
                self._write(kind, ACK, 0, frame[9:] if kind == PING else b"")
        while len(self._body) >= (end := 5 + int.from_bytes(self._body[1:5], "big")):
            message, self._body = self._body[5:end], self._body[end:]
            self.take(message)

    def take(self, message: bytes) -> None:
        self.messages += 1


class Subscription(Call):
    def __init__(self, address: str, symbols: list[str]) -> None:
        super().__init__(address, "/tickwire.v1.MarketService/Subscribe", {})
        self.send(b"".join(field(1, f"ticker:{symbol}".encode()) for symbol in symbols), END_STREAM)


class Uplink(Call):
    """Sends a hello, its interest, heartbeats and confirmations, as edge.proto describes them."""

    def __init__(self, address: str, symbols: list[str], secret: str) -> None:
        super().__init__(address, "/tickwire.mesh.v1.Edge/Uplink", {"authorization": f"Bearer {secret}"})
        self._heartbeat_at = time.monotonic()
        self._received = self._confirmed = 0
        self.send(field(1, field(1, b"bench")))
        follows = (field(1, number_field(1, number) + field(2, f"ticker:{symbol}".encode())) for number, symbol in enumerate(symbols, 1))
        self.send(field(3, b"".join(follows)))

    def take(self, message: bytes) -> None:
        number = message[0] >> 3
        if number != CORE_MARK:
            super().take(message)
        if number != CORE_FRAMES:
            return

        length_end = next(index for index in range(1, len(message)) if message[index] < 0x80) + 1
        self._received += len(message) - length_end
        if self._received >= self._confirmed + CONFIRM_BYTES:
            self._confirmed = self._received
            self.send(number_field(EDGE_RECEIVED, self._received))

    def read(self, now: float) -> None:
        super().read(now)
        if now >= self._heartbeat_at:
            self._heartbeat_at = now + 1
            self.send(field(2, number_field(1, int(now * 1e6))))
