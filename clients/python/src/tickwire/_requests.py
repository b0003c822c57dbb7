"""The rules that all requests share: addresses, times, errors and pauses. It does no I/O."""

import json
import random
import re
from datetime import UTC, datetime, timedelta
from typing import Any

from ._errors import TickwireError

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


def base_address(url: str) -> str:
    """The address of the HTTP API, also from that of the socket."""
    if not re.fullmatch(r"(http|ws)s?://[^/?#@\s]+[^?#\s]*", url, re.IGNORECASE):
        raise TickwireError("invalid_address", 'expected an address without a query or a password, such as "http://127.0.0.1:4000"')
    return re.sub(r"^ws", "http", url, flags=re.IGNORECASE).rstrip("/").removesuffix("/socket")


def authorization(token: str | None) -> dict[str, str]:
    # A key from a file ends with a line break.
    return {"authorization": f"Bearer {token.strip()}"} if token else {}


def microseconds(time: datetime) -> int:
    if time.utcoffset() is None:
        raise ValueError(f"the time {time} has no zone; add one, such as tzinfo=datetime.UTC")
    return (time - _EPOCH) // timedelta(microseconds=1)


def parse_object(body: bytes) -> dict[str, Any]:
    """An empty result stands for anything but a JSON object."""
    try:
        value = json.loads(body)
    except ValueError:
        return {}
    return value if isinstance(value, dict) else {}


def problem(address: str, status: int, body: bytes) -> TickwireError:
    """The error in an answer."""
    fields = parse_object(body)
    if isinstance(fields.get("code"), str):
        return TickwireError(fields["code"], fields.get("detail", ""), status)
    code = "not_tickwire" if status < 500 else "unreachable"
    return TickwireError(code, f"the answer of {address} has the status {status}, and is not from Tickwire", status)


def unreachable(address: str, cause: BaseException) -> TickwireError:
    return TickwireError("unreachable", f"no answer from {address}: {str(cause) or type(cause).__name__}")


def backoff(tries: int) -> float:
    """250 ms to 5 s. Half of it is random, so that clients do not return at the same time."""
    return min(0.25 * (1 << min(tries - 1, 5)), 5.0) * random.uniform(0.5, 1)


def retry_after(header: str | None) -> float:
    return float(header) if header and header.isdigit() else 0.0
