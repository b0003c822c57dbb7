"""Reads the cases, and prints the number and the result of one after each change: cases.py URL KIND..."""

import asyncio
import json
import sys

import tickwire


async def newest(stream, bid_of):
    bid = None
    try:
        async for value in stream:
            bid = bid_of(value)
            yield {"status": value.status, "bid": bid, "code": value.error and value.error.code}
    except tickwire.TickwireError as error:
        yield {"status": stream.status, "bid": bid, "code": error.code}


def ticker(tw, symbol):
    return newest(tw.tickers(symbol), lambda quote: quote.bid)


def book(tw, symbol):
    return newest(tw.books(symbol), lambda view: view.bids[0][0])


async def bars(tw, symbol):
    closes = {}
    async for bar in tw.bars(symbol, "1m"):
        closes[bar.start // 60_000_000] = f"{bar.close} gap" if bar.gap else bar.close
        yield [f"{start} {close}" for start, close in closes.items()]


async def trades(tw, symbol):
    seen = []
    stream = tw.trades(symbol)
    while True:
        try:
            trade = await anext(stream)
            seen.append(trade.trade if trade.action == "new" else f"{trade.action} {trade.trade}")
        except tickwire.TradesMissed as gap:
            seen.append(f"gap {gap.code} {gap.count or ''}".strip())
        yield seen


async def read(tw, number, kind):
    async for result in globals()[kind](tw, str(number)):
        given = {name: value for name, value in result.items() if value is not None} if isinstance(result, dict) else result
        print(json.dumps([number, given], default=str))


async def main():
    async with tickwire.connect(sys.argv[1]) as tw:
        await asyncio.gather(*(read(tw, number, kind) for number, kind in enumerate(sys.argv[2:])))


asyncio.run(main())
