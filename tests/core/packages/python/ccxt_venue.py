"""Runs the example with ccxt's client for Coinbase and a local mock: ccxt_venue.py EXAMPLE URL MOCK_URL"""

import asyncio
import runpy
import sys

import ccxt.pro

MARKET = {"id": "BTC-USD", "symbol": "BTC/USD", "base": "BTC", "quote": "USD", "baseId": "BTC", "quoteId": "USD", "type": "spot", "spot": True}


async def main():
    # With its markets given, ccxt sends no request. All its addresses are those of the mock.
    venue = ccxt.pro.coinbaseexchange({"apiKey": "mock", "secret": "bW9jaw==", "password": "mock"})
    venue.urls["api"] = dict.fromkeys(venue.urls["api"], sys.argv[3])
    venue.set_markets([MARKET])
    await runpy.run_path(sys.argv[1])["forward"](sys.argv[2], venue, "BTC/USD")


asyncio.run(main())
