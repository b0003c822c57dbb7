"""Prints the newest state of three streams as JSON after each change, and runs the commands on its input."""

import asyncio
import json
import os
import sys

import tickwire

url, token, ticker = sys.argv[1:]
shown = {}


def show(name, text):
    shown[name] = text
    print(json.dumps(shown))


async def follow(name, stream):
    while True:
        try:
            value = await anext(stream)
        except tickwire.TickwireError as error:
            show(name, [stream.status, error.code])
            continue
        value = value["AAPL"] if name == "row" else value
        if value.symbol != "IBM":
            show(name, [value.status, str(value.bid), tickwire.delay_label(value.delay), value.halt])


async def main():
    global token
    async with tickwire.connect(url, token=lambda: token or None) as tw, tickwire.publisher(url, key=os.environ["TICKWIRE_KEY"]) as out, asyncio.TaskGroup() as tasks:
        tasks.create_task(follow("ticker", tw.tickers(ticker)))
        tasks.create_task(follow("tickers", tw.tickers(["AAPL", "IBM"], max_rate="20ms")))
        tasks.create_task(follow("row", tw.watchlist("AAPL", ["bid", "halt"])))
        while True:
            match (await asyncio.to_thread(input)).split():
                case ["token", renewed]:
                    token = renewed
                case ["halt", *reason]:
                    await out.halt("AAPL", reason=" ".join(reason) or None)
                case ["resume"]:
                    await out.resume("AAPL")
                case ["subscribe"]:
                    tasks.create_task(follow("later", tw.tickers(ticker)))
                case ["reconnect"]:
                    tw.reconnect()


asyncio.run(main())
