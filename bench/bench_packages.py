"""Compares the package for Python with bare loops of aiohttp, and reads a year of minutes: bench_packages.py TICKWIRE. The package must be installed.

The loops are compared by their own processor time, so that the node does not count.
"""

import asyncio
import json
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Awaitable, Callable
from decimal import Decimal
from pathlib import Path

import aiohttp
import tickwire
from bench_node import ENVIRONMENT, KEY, started

TICKWIRE = sys.argv[1]
RUNS = 3
TRADES = 100_000
BATCH = 1_000
MINUTES_OF_YEAR = 525_600
START_OF_2015 = 1_420_070_400
PRICE = Decimal("189.52")
PUBLISHER = """
import asyncio, sys, tickwire
async def main():
    async with tickwire.publisher(sys.argv[1], key=sys.argv[2]) as out:
        for number in range(int(sys.argv[4])):
            await out.trade(sys.argv[3], price="189.52", size=300, id=number)
asyncio.run(main())
"""

Loop = Callable[[str, str], Awaitable[None]]


async def publish_with_package(url: str, symbol: str) -> None:
    async with tickwire.publisher(url, key=KEY) as out:
        for number in range(TRADES):
            await out.trade(symbol, price=PRICE, size=300, id=number)


async def publish_bare(url: str, symbol: str) -> None:
    async with aiohttp.ClientSession(headers={"authorization": f"Bearer {KEY}", "content-type": "application/x-ndjson"}) as session:
        for first in range(0, TRADES, BATCH):
            lines = (json.dumps({"symbol": symbol, "trade": number, "last": str(PRICE), "last_size": 300}) for number in range(first, first + BATCH))
            async with session.post(f"{url}/v1/quotes", data="\n".join(lines)) as answer:
                assert (await answer.json())["accepted"] == BATCH


async def start_publisher(url: str, symbol: str) -> asyncio.subprocess.Process:
    return await asyncio.create_subprocess_exec(sys.executable, "-c", PUBLISHER, url, KEY, symbol, str(TRADES))


async def read_with_package(url: str, symbol: str) -> None:
    async with tickwire.connect(url) as tw, tw.trades(symbol) as trades:
        publisher = await start_publisher(url, symbol)
        async for trade in trades:
            if trade.trade == str(TRADES - 1):
                break
    await publisher.wait()


async def read_bare(url: str, symbol: str) -> None:
    async with aiohttp.ClientSession() as session, session.ws_connect(f"{url}/socket/websocket?vsn=2.0.0") as socket:
        await socket.send_json(["1", "1", f"trades:{symbol}", "phx_join", {}])
        await socket.receive()
        publisher = await start_publisher(url, symbol)
        async for message in socket:
            payload = json.loads(message.data)[4]
            values = [(trade["trade"], Decimal(trade["price"]), Decimal(trade["size"])) for trade in payload["trades"]]
            if values and payload["seq"] == TRADES:
                break
    await publisher.wait()


def rate(loop: Loop, url: str) -> float:
    async def timed(symbol: str) -> float:
        began = time.process_time()
        await loop(url, symbol)
        return TRADES / (time.process_time() - began)

    return statistics.median(asyncio.run(timed(f"{loop.__name__}{run}")) for run in range(RUNS))


def read_year(url: str, folder: Path) -> None:
    table = folder / "ACME.csv"
    table.write_text("time,open,high,low,close,volume\n" + "".join(f"{START_OF_2015 + 60 * at},10.5,11,10,10.{at % 100:02},7\n" for at in range(MINUTES_OF_YEAR)))
    subprocess.run([TICKWIRE, "import", table, "--to", url], env=ENVIRONMENT, stdout=subprocess.DEVNULL, check=True)
    times = []
    for _ in range(RUNS + 1):
        began = time.monotonic()
        assert len(tickwire.read_bars(url, "ACME", "1m", start="2015-01-01")) == MINUTES_OF_YEAR
        times.append(time.monotonic() - began)
    print(f"a year of minutes as a DataFrame: {statistics.median(times[1:]):.2f} s, and {times[0]:.2f} s with the import of pandas")


def main() -> None:
    with tempfile.TemporaryDirectory() as folder, started(TICKWIRE, "store.kind=embedded", f"store.path={folder}/store") as node:
        url = node.url("http").rstrip("/")
        for name, package, bare in [("publishing", publish_with_package, publish_bare), ("reading", read_with_package, read_bare)]:
            own, other = rate(package, url), rate(bare, url)
            print(f"{name}: {own:,.0f} trades per CPU second, {own / other:.2f} of a bare loop")
        read_year(url, Path(folder))


main()
