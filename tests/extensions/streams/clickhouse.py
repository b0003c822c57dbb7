"""ClickHouse's engine behind a part of its HTTP interface: clickhouse.py FOLDER PORT.

The data is in the folder, and survives a kill. An INSERT has its statement in the parameter `query` and its rows in the body. Other statements are
the body, and return JSON lines. `GET /` returns the processor time that the engine has spent on inserts, in seconds.
"""

import re
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qsl, urlsplit

from chdb.session import Session

FOLDER = Path(sys.argv[1])
SESSION = Session(str(FOLDER / "data"))
LOCK = threading.Lock()
# The statuses with which the real server answers these errors. All others are 500.
STATUSES = {"UNKNOWN_TABLE": 404, "CANNOT_PARSE": 400, "INCORRECT_DATA": 400, "SYNTAX_ERROR": 400, "UNKNOWN_IDENTIFIER": 400}


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    insert_seconds = 0.0

    def do_GET(self) -> None:
        self.answer(200, str(Handler.insert_seconds).encode())

    def do_POST(self) -> None:
        length = int(self.headers["content-length"])
        body = self.rfile.read(length)
        if len(body) < length:
            return
        settings = dict(parse_qsl(urlsplit(self.path).query))
        try:
            with LOCK:
                result = insert(settings, body) if "query" in settings else SESSION.query(body.decode(), "JSONEachRow").bytes()
        except RuntimeError as error:
            status = next((status for name, status in STATUSES.items() if f"({name}" in str(error)), 500)
            self.answer(status, str(error).encode())
        else:
            self.answer(200, result)

    def answer(self, status: int, body: bytes) -> None:
        self.send_response(status)
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_request(self, *_: object) -> None:
        pass


def insert(settings: dict[str, str], rows: bytes) -> bytes:
    file = FOLDER / "rows"
    file.write_bytes(rows)
    into, row_format = re.split(r"\s+FORMAT\s+", settings.pop("query"))
    assignments = ", ".join(f"{name} = '{value}'" for name, value in {"async_insert": "0", **settings}.items())
    before = time.process_time()
    SESSION.query(f"{into} FROM INFILE '{file}' SETTINGS {assignments} FORMAT {row_format}")
    Handler.insert_seconds += time.process_time() - before
    return b""


ThreadingHTTPServer(("127.0.0.1", int(sys.argv[2])), Handler).serve_forever()
