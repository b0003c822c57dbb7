"""Prints each table of a watchlist, and obeys the commands on its input: reader.py SETTINGS."""

import asyncio
import importlib
import json
import os
import sys
import time

settings = json.loads(sys.argv[1])
# aiohttp reads the certificate authorities when it is imported.
os.environ["SSL_CERT_FILE"] = settings["ca"]
tickwire = importlib.import_module("tickwire")


async def obey(commands):
    while line := await asyncio.to_thread(sys.stdin.readline):
        name, argument = json.loads(line)
        commands[name](argument)


async def print_tables(watchlist):
    async for table in watchlist:
        print(json.dumps({symbol: {"status": row.status, "value": row.raw} for symbol, row in table.items()}))


async def main():
    async with tickwire.connect(settings["url"], token=settings["token"]) as tw:
        watchlist = tw.watchlist(settings["symbols"], settings["fields"], max_rate=settings["maxRate"])
        commands = {"add": watchlist.add, "remove": watchlist.remove, "token": tw.set_token, "block": time.sleep}
        await asyncio.gather(obey(commands), print_tables(watchlist))


asyncio.run(main())
