"""Opens an event stream with a small receive buffer, pauses, and prints how many bytes precede the event `status`."""

import socket
import sys

port, path, version = sys.argv[1:]
with socket.socket() as link:
    link.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    link.connect(("127.0.0.1", int(port)))
    link.sendall(f"GET {path} HTTP/{version}\r\nHost: 127.0.0.1\r\n\r\n".encode())
    sys.stdin.readline()

    received = b""
    while b"event: status" not in received:
        received += link.recv(4096) or sys.exit("the stream has ended")
print(received.index(b"event: status"))
