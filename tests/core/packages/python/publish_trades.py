"""Publishes the lists of trades in the lines of its input: publish_trades.py URL"""

import asyncio
import json
import os
import sys

import tickwire


async def main():
    async with tickwire.publisher(sys.argv[1], key=os.environ["TICKWIRE_KEY"]) as out:
        while line := await asyncio.to_thread(sys.stdin.readline):
            for trade in json.loads(line):
                await out.trade(trade["symbol"], price=trade["last"], size=trade["last_size"], id=trade["trade"], ts=trade["ts"])


asyncio.run(main())
