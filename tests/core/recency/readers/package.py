"""Follows tickers, a watchlist, books and trades with a wrong clock, and prints samples: package.py SETTINGS. Each line of the input is a plan for blocking."""

import asyncio
import importlib
import json
import os
import sys
import threading
import time
from collections.abc import AsyncIterator
from typing import Any

POLL = 0.1

settings = json.loads(sys.argv[1])
true_time = time.time
time.time = lambda: true_time() + settings["clockOffsetMs"] / 1000
# aiohttp reads the certificate authorities when it is imported.
os.environ["SSL_CERT_FILE"] = settings["ca"]
tickwire = importlib.import_module("tickwire")

plan = {"until": 0}
shown = {}


def read_plans():
    for line in sys.stdin:
        plan.update(json.loads(line))


def is_blocking():
    return true_time() * 1000 < plan["until"]


def note(name, price, status, is_polled=False):
    print(json.dumps({"at": true_time() * 1000, "name": name, "price": price, "isLive": status == "live", "isPolled": is_polled}, default=str))


async def follow(kind, stream, price_of):
    async for value in stream:
        name = f"{kind} {value.symbol}"
        # Trades have only the status of their stream.
        holder = value if hasattr(value, "status") else stream
        shown[name] = (price_of(value), holder)
        note(name, price_of(value), holder.status)
        if kind == "bid" and is_blocking():
            block()


async def follow_rows(watchlist: AsyncIterator[dict[str, Any]]) -> None:
    async for table in watchlist:
        for symbol, row in table.items():
            shown[f"row {symbol}"] = (row.bid, row)
            note(f"row {symbol}", row.bid, row.status)


def block():
    time.sleep(plan["ms"] / 1000)
    # The package cannot take back what a blocked program has already read.
    shown.clear()


async def poll():
    while True:
        await asyncio.sleep(POLL)
        for name, (price, holder) in shown.items():
            note(name, price, holder.status, is_polled=True)


async def main():
    symbols = settings["symbols"]
    async with tickwire.connect(settings["url"], token=settings["token"]) as tw:
        await asyncio.gather(
            poll(),
            follow("bid", tw.tickers(symbols), lambda quote: quote.bid),
            follow_rows(tw.watchlist(symbols, ["bid", "ts"])),
            follow("book", tw.books(symbols), lambda book: book.bids[0][0] if book.bids else None),
            *(follow("trades", tw.trades(symbol, on_gap=lambda _: None), lambda trade: trade.price) for symbol in symbols),
        )


threading.Thread(target=read_plans, daemon=True).start()
asyncio.run(main())
