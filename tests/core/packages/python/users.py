"""Runs the commands of users.test.mjs from its input, and prints what its streams give: users.py URL TOKEN_URL"""

import asyncio
import json
import sys

import aiohttp
import tickwire


async def fetch_token():
    async with aiohttp.request("GET", sys.argv[2]) as response:
        return await response.json(content_type=None)


async def read(name, stream):
    bid = None
    while True:
        try:
            value = await anext(stream)
        except tickwire.TickwireError as error:
            seen = f"{stream.status} {bid or error.code}"
        else:
            if isinstance(value, tickwire.Trade):
                seen = int(value.trade)
            else:
                bid = value.bid
                seen = f"{value.status} {bid}"
        print(json.dumps([name, seen]))


async def main():
    async with tickwire.connect(sys.argv[1], token=fetch_token) as tw, asyncio.TaskGroup() as readers:
        while line := await asyncio.to_thread(sys.stdin.readline):
            match json.loads(line):
                case ["ticker", symbol]:
                    readers.create_task(read(symbol, tw.tickers(symbol)))
                case ["trades", symbol]:
                    readers.create_task(read("trades", tw.trades(symbol)))
                case ["setToken", token]:
                    tw.set_token(token)
                case ["setToken"]:
                    tw.set_token(fetch_token)


asyncio.run(main())
