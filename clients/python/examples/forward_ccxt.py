"""Forwards the trades and the order book of one market from ccxt: forward_ccxt.py URL VENUE MARKET. The key is in TICKWIRE_KEY."""

import asyncio
import os
import sys
from typing import Any

import ccxt.pro
import tickwire


async def forward_trades(venue: Any, market: str, out: tickwire.Publisher) -> None:
    while True:
        for trade in await venue.watch_trades(market):
            await out.trade(market, price=trade["price"], size=trade["amount"], id=trade["id"], side=trade["side"], ts=trade["timestamp"])


async def forward_book(venue: Any, market: str, out: tickwire.Publisher) -> None:
    while True:
        book = await venue.watch_order_book(market)
        await out.book(market, bids=book["bids"][:100], asks=book["asks"][:100], partial=True)


async def forward(url: str, venue: Any, market: str) -> None:
    async with venue, tickwire.publisher(url, key=os.environ["TICKWIRE_KEY"], on_rejected=print) as out, asyncio.TaskGroup() as tasks:
        tasks.create_task(forward_trades(venue, market, out))
        tasks.create_task(forward_book(venue, market, out))


if __name__ == "__main__":
    asyncio.run(forward(sys.argv[1], getattr(ccxt.pro, sys.argv[2])(), sys.argv[3]))
