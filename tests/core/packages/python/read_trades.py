"""Prints each trade: read_trades.py URL TOKEN_URL SYMBOL..."""

import asyncio
import sys
import urllib.request

import tickwire


async def token():
    return await asyncio.to_thread(lambda: urllib.request.urlopen(sys.argv[2]).read().decode())


async def main():
    async with tickwire.connect(sys.argv[1], token=token) as tw, tw.trades(sys.argv[3:]) as trades:
        print("ready")
        async for trade in trades:
            print(f"{trade.symbol} {trade.trade} {trade.size:f}")


asyncio.run(main())
