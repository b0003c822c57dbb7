"""Past bars as a DataFrame. It uses no event loop, so it also works in a notebook."""

import calendar
import http.client
import json
import re
import time
import urllib.error
import urllib.parse
import urllib.request
from datetime import date, datetime
from decimal import Decimal
from email.message import Message
from typing import TYPE_CHECKING, Any

from ._errors import TickwireError
from ._requests import (
    authorization,
    backoff,
    base_address,
    microseconds,
    problem,
    retry_after,
    unreachable,
)

if TYPE_CHECKING:
    import pandas

Time = str | int | date | None

BINARY = "application/vnd.tickwire.bars"
BINARY_PAGE_MAX = 1_100_000
# The limit of JSON, and of all answers of an edge node.
PAGE_MAX = 10_000
TRIES = 4
TIMEOUT = 60
YEAR_OR_MONTH = re.compile(r"([0-9]{4})(?:[-/](0?[1-9]|1[0-2]))?")

PRICES = ["open", "high", "low", "close"]
MID_FIELDS = [("start", "<i8"), *((name, "<i8") for name in PRICES), ("count", "<u4"), ("revision", "<u2"), ("gap", "u1"), ("unused", "u1")]
TRADE_FIELDS = [*MID_FIELDS, ("volume", "<f8"), ("turnover", "<f8"), ("trades", "<u8")]
TRADE_RECORD_BYTES = 72


def read_bars(
    url: str,
    symbol: str,
    interval: str = "1m",
    *,
    start: Time = None,
    end: Time = None,
    price: str | None = None,
    adjusted: bool = False,
    exact: bool = False,
    partial: bool = False,
    token: str | None = None,
    allow_delayed: bool = False,
) -> "pandas.DataFrame":
    """All bars from `start` to `end`, with their starts in UTC as the index.

    A date is a whole trading day, also as `end`. Likewise, "2020" is a whole year and "2020-03" a whole month.
    Prices are floats, or with `exact` decimals. `partial` accepts an answer without the bars of absent nodes.
    `allow_delayed` accepts the delayed copy if the user may only see that. `attrs["delay"]` of the result then has its delay in seconds.
    """
    try:
        import pandas
    except ImportError as error:
        raise ImportError("read_bars needs pandas; install it, or this package with the extra [pandas]") from error
    address = f"{base_address(url)}/v1/bars/{urllib.parse.quote(symbol, safe='')}"
    query = {"interval": interval, "from": _time(start, is_end=False), "to": _time(end, is_end=True)}
    query |= {"price": price, "adjusted": "true" if adjusted else None}
    query["limit"] = str(PAGE_MAX if exact else BINARY_PAGE_MAX)
    version: dict[str, str | None] = {"allow_delayed": "true" if allow_delayed else None}
    query |= version
    pages: list[pandas.DataFrame] = []
    while True:
        body, fields = _read_page(address, query, "application/json" if exact else BINARY, token)
        if not body.startswith(b"{" if exact else b"TWBARS01"):
            raise problem(address, 200, b"")
        columns, missing = _from_json(body) if exact else (_from_binary(body), fields["x-tickwire-missing"])
        if not pages and price is None and not len(columns["start"]):
            # For an empty range, the server does not say which series the symbol has.
            newest, _ = _read_page(address, version | {"interval": "1d", "limit": "1"}, BINARY, token)
            columns = {name: values[:0] for name, values in _from_binary(newest).items()}
        if missing and not partial:
            raise TickwireError("nodes_missing", f"the bars of {symbol} lack those of {missing}; set partial=True to get the others")
        starts = pandas.to_datetime(columns.pop("start"), unit="us", utc=True).rename("start")
        pages.append(pandas.DataFrame(columns, index=starts))
        if fields["x-tickwire-next"] is None:
            bars = pandas.concat(pages[::-1]) if len(pages) > 1 else pages[0]
            if delay := fields["x-tickwire-delay"]:
                bars.attrs["delay"] = int(delay)
            return bars
        query |= {"before": fields["x-tickwire-next"], "price": "trade" if "volume" in columns else "mid"}


def _time(value: Time, *, is_end: bool) -> str | None:
    # The server would take a year for Unix seconds.
    if isinstance(value, str) and (period := YEAR_OR_MONTH.fullmatch(value.strip())):
        year = int(period[1])
        month = int(period[2] or (12 if is_end else 1))
        return date(year, month, calendar.monthrange(year, month)[1] if is_end else 1).isoformat()

    if isinstance(value, datetime):
        microseconds(value)
    return value.isoformat() if isinstance(value, date) else None if value is None else str(value)


def _read_page(address: str, query: dict[str, str | None], accept: str, token: str | None) -> tuple[bytes, Message]:
    tries = 0
    while True:
        tries += 1
        given = urllib.parse.urlencode({name: value for name, value in query.items() if value is not None})
        request = urllib.request.Request(f"{address}?{given}", headers={"accept": accept})
        for name, value in authorization(token).items():
            # Another host must not get the token through a redirect.
            request.add_unredirected_header(name, value)
        try:
            with urllib.request.urlopen(request, timeout=TIMEOUT) as answer:
                return answer.read(), answer.headers
        except urllib.error.HTTPError as answer:
            error = problem(address, answer.code, answer.read())
            pause = retry_after(answer.headers["retry-after"])
        except (OSError, http.client.HTTPException) as cause:
            raise unreachable(address, cause) from None
        if error.code == "not_at_edge" and query["limit"] != str(PAGE_MAX):
            query["limit"] = str(PAGE_MAX)
        elif error.is_refusal or tries >= TRIES:
            raise error
        else:
            time.sleep(max(pause, backoff(tries)))


def _from_binary(body: bytes) -> dict[str, Any]:
    import numpy

    digits = int.from_bytes(body[8:12], "little")
    length = int.from_bytes(body[12:16], "little")
    has_trades = length >= TRADE_RECORD_BYTES
    # A later version can add fields to a record.
    layout = numpy.dtype(TRADE_FIELDS if has_trades else MID_FIELDS)
    bars: Any = numpy.ndarray((len(body) - 16) // length, layout, body[16:], strides=(length,))
    columns = {"start": bars["start"], **{name: bars[name] / 10.0**digits for name in PRICES}}
    if has_trades:
        columns |= {"volume": bars["volume"], "turnover": bars["turnover"]}
    count = "trades" if has_trades else "count"
    return columns | {count: bars[count].astype("int64"), "gap": bars["gap"] == 1}


def _from_json(body: bytes) -> tuple[dict[str, Any], str]:
    page = json.loads(body)
    bars = page["bars"]
    has_trades = page["price"] == "trade"
    columns: dict[str, Any] = {"start": [bar["start"] for bar in bars]}
    for name in [*PRICES, "volume", "turnover"] if has_trades else PRICES:
        columns[name] = [Decimal(bar[name]) if name in bar else None for bar in bars]
    count = "trades" if has_trades else "count"
    columns |= {count: [bar.get(count, 0) for bar in bars], "gap": [bar.get("gap", False) for bar in bars]}
    return columns, ", ".join(page.get("missing", []))
