"""Blocks for some seconds after each quote, and prints the quote's status, true age, reported age and error: slow_reader.py URL SECONDS SYMBOL..."""

import asyncio
import json
import sys
import time

import tickwire


def work(quote):
    age = time.time() - quote.ts / 1e6
    print(json.dumps({"status": quote.status, "age": age, "reported": getattr(quote, "age", None), "code": quote.error and quote.error.code}))
    time.sleep(float(sys.argv[2]))


async def main():
    async with tickwire.connect(sys.argv[1]) as tw:
        async for quote in tw.tickers(sys.argv[3:]):
            work(quote)


asyncio.run(main())
