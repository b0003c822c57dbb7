"""The common part of the Python drivers: it reads and writes lines of JSON, as described in adapters/driver.mjs."""

import json
import sys
import threading

_lock = threading.Lock()


def tell(**message):
    """Writes a complete line to the test. Any thread may call it."""
    with _lock:
        print(json.dumps(message), flush=True)


def read_command():
    """Returns the next command, or None at the end of the input."""
    line = sys.stdin.readline()
    return json.loads(line) if line else None


def lifecycle(event):
    """Returns whether an event belongs to the protocol. Applications do not see such events."""
    return event.startswith(("phx_", "chan_reply_"))
