"""Prints the state of each symbol as JSON after each change: tickers.py URL TOKEN_URL SYMBOL…"""

import asyncio
import json
import sys
import urllib.request

import tickwire

url, token_url, *symbols = sys.argv[1:]


async def main():
    shown = {}
    async with tickwire.connect(url, token=lambda: urllib.request.urlopen(token_url).read().decode()) as tw:
        quotes = tw.tickers(symbols)
        while True:
            try:
                quote = await anext(quotes)
                shown[quote.symbol] = f"{quote.status} {quote.bid}" + (" delayed" if quote.delay else "")
            except tickwire.TickwireError as error:
                shown[next(symbol for symbol in symbols if symbol in str(error))] = f"refused {error.code}"
            print(json.dumps(shown))


asyncio.run(main())
