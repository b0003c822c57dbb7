"""Runs one check against real nodes: checks.py NAME SETTINGS_AS_JSON"""

import asyncio
import json
import sys
import threading
import urllib.request
from contextlib import asynccontextmanager, contextmanager
from datetime import UTC, datetime, timedelta
from decimal import Decimal

import aiohttp
import aiohttp.web
import tickwire

URL, WRITER, KEY, TOKENS, CLOSED = (json.loads(sys.argv[2])[name] for name in ("url", "writer", "key", "tokens", "closed"))


@contextmanager
def raises(code, kind=tickwire.TickwireError):
    caught = []
    try:
        yield caught
    except kind as error:
        assert error.code == code, error
        caught.append(error)
    assert caught, f"expected {code}"


@asynccontextmanager
async def relay(change):
    """A proxy for a publisher. `change` gets the number of a request with records and a function that passes it on, and returns the answer."""
    count = 0

    async def handle(request):
        nonlocal count
        body = await request.read()

        async def pass_on():
            headers = {name: request.headers[name] for name in ("authorization", "content-type")}
            async with aiohttp.request("POST", WRITER + "v1/quotes", data=body, headers=headers) as answer:
                return aiohttp.web.Response(status=answer.status, body=await answer.read())

        count += bool(body)
        return await (change(count, pass_on) if body else pass_on())

    runner = aiohttp.web.ServerRunner(aiohttp.web.Server(handle))
    await runner.setup()
    await aiohttp.web.TCPSite(runner, "127.0.0.1", 0).start()
    yield f"http://127.0.0.1:{runner.addresses[0][1]}"
    await runner.cleanup()


def trades_of(symbol):
    return json.load(urllib.request.urlopen(f"{URL}v1/trades/{symbol}"))["trades"]


async def check_wrong_address_token_key_and_symbol_have_codes():
    mistakes = [
        (tickwire.connect(CLOSED), "unreachable"),
        (tickwire.connect("127.0.0.1:4000"), "invalid_address"),
        (tickwire.connect(URL, token="a.b.c"), "token_invalid"),
        (tickwire.connect(URL, token=lambda: 1 / 0), "token_unavailable"),
        (tickwire.connect(TOKENS), "socket_failed"),
        (tickwire.publisher(CLOSED, key=KEY), "unreachable"),
        (tickwire.publisher(URL, key="wrong"), "key_invalid"),
        (tickwire.publisher(URL + "quotes", key=KEY), "no_such_path"),
        (tickwire.publisher(TOKENS, key=KEY), "not_tickwire"),
    ]
    for block, code in mistakes:
        with raises(code):
            await block.__aenter__()
    async with tickwire.connect(URL) as tw:
        stream = tw.tickers(["no symbol", "EURUDS"])
        with raises("unknown symbol"):
            await anext(stream)
        quote = await anext(stream)
        assert (quote.status, quote.error.code) == ("stale", "unknown_symbol")
    with raises("closed"):
        await anext(stream)


async def check_slow_reader_gets_the_newest_quote_and_all_trades():
    async with tickwire.connect(URL) as tw, tw.tickers("SLOW") as quotes, tw.trades("TAPE") as trades, tw.trades("TAPE") as quick:
        async with tickwire.publisher(WRITER, key=KEY) as out:
            for number in range(1, 501):
                await out.quote("SLOW", bid=number, ask=501)
            for first in range(0, 24_000, 4_000):
                for number in range(first, first + 4_000):
                    await out.trade("TAPE", price=1, id=number)
                for number in range(first, first + 4_000):
                    assert (await anext(quick)).trade == str(number)
        assert trades.status == "stale", "the last trades have stayed at the server"
        assert [(await anext(trades)).trade for _ in range(24_000)] == [str(number) for number in range(24_000)]
        quote = await anext(quotes)
        assert (quote.bid, quote.n, quote.status) == (Decimal(500), 500, "live"), quote


async def check_tokens_of_five_seconds_need_no_reconnect():
    tokens = []

    def renew():
        tokens.append(urllib.request.urlopen(TOKENS).read().decode())
        return tokens[-1]

    async with tickwire.connect(URL, token=renew) as tw, tickwire.publisher(WRITER, key=KEY) as out:
        await out.quote("RENEWED", bid=1, ask=2)
        await out.flush()
        async for quote in tw.tickers("RENEWED", max_rate="200ms"):
            assert quote.status == "live", quote
            await out.quote("RENEWED", bid=1, ask=2)
            if len(tokens) > 3:
                break


async def check_unread_trades_wait_until_the_next_user_is_admitted():
    async with tickwire.connect(URL) as tw, tw.trades("UNREAD") as unread, tw.trades("UNREAD") as quick:
        async with tickwire.publisher(WRITER, key=KEY) as out:
            await out.trade("UNREAD", price=1, id=7)
        await anext(quick)
        tw.set_token("a.b.c")
        with raises("token_invalid"):
            await anext(unread)
        tw.set_token(None)
        assert (await anext(unread)).trade == "7"
    with raises("closed"):
        tw.set_token(None)


async def check_bar_arrives_again_when_it_is_complete():
    # The clock of this series starts at its first trade, so its first bar stays open for an hour.
    hour = datetime.now(UTC).replace(minute=0, second=0) - timedelta(hours=2)
    async with tickwire.connect(URL) as tw, tw.bars("CLOSING", "1h", price="trade") as bars, tickwire.publisher(WRITER, key=KEY) as out:
        await out.trade("CLOSING", price=1, ts=hour)
        opened = await anext(bars)
        await out.trade("CLOSING", price=2, ts=hour + timedelta(hours=1))
        closed = await anext(bar async for bar in bars if bar.complete)
        assert not opened.complete and (closed.start, closed.close) == (opened.start, 1) and "complete" not in closed.raw
        later = tw.bars("CLOSING", "1h", price="trade")
        assert [(await anext(later)).complete for _ in range(2)] == [True, False]


async def check_blocking_client_works_inside_a_running_loop():
    with raises("unreachable"), tickwire.connect_sync(CLOSED):
        pass
    with tickwire.connect_sync(URL) as tw, tw.trades("SYNC") as trades, tw.watchlist([], ["last"]) as watchlist:
        with raises("unknown_symbol"):
            tw.quote("SYNC")
        async with tickwire.publisher(WRITER, key=KEY) as out:
            await out.trade("SYNC", price="1.50", id=7)
            await out.book("SYNC", bids=[(1, 1)], asks=[(2, 1)])
        assert next(trades).trade == "7" and next(tw.bars("SYNC", price="trade")).close == Decimal("1.5")
        assert next(book for book in tw.books("SYNC") if book.bids).bids == [(1, 1)]
        tw.set_token(None)
        assert str(tw.quote("SYNC").last) == "1.50"
        watchlist.add("SYNC")
        assert next(table for table in watchlist if table["SYNC"].status == "live")["SYNC"].last == Decimal("1.5")
        watchlist.remove("SYNC")
        assert watchlist.table == {}
        threading.Timer(0.05, trades.close).start()
        assert list(trades) == []
    with raises("closed"):
        tw.quote("SYNC")
    assert "tickwire" not in [thread.name for thread in threading.enumerate()]


async def check_retry_counts_trades_without_ids_once():
    async def change(number, pass_on):
        if number == 1:
            return aiohttp.web.json_response({"code": "busy"}, status=429, headers={"retry-after": "1"})
        answer = await pass_on()
        return aiohttp.web.Response(status=502) if number == 2 else answer

    async with relay(change) as url, tickwire.publisher(url, key=KEY) as out:
        for _ in range(3):
            await out.trade("ONCE", price="1.5", size=2)
    assert len(trades_of("ONCE")) == 3


async def check_publisher_sends_although_its_caller_blocks():
    async with tickwire.publisher(WRITER, key=KEY) as out:
        for _ in range(5_000):
            await out.trade("BLOCKING", price=1)
            # This request blocks the event loop.
            if trades_of("BLOCKING"):
                return
        raise AssertionError("no trade has arrived")


async def check_retryable_record_is_repeated_before_newer_ones():
    async def change(number, pass_on):
        if number > 1:
            return await pass_on()
        await out.trade("ORDER", price=2)
        return aiohttp.web.json_response({"rejected": [{"index": 0, "code": "not_owner", "error": "", "retryable": True}]}, status=202)

    async with relay(change) as url, tickwire.publisher(url, key=KEY) as out:
        await out.trade("ORDER", price=1)
    assert [trade["price"] for trade in trades_of("ORDER")] == ["1", "2"]


async def check_unconfirmed_records_are_listed():
    async def change(_number, _pass_on):
        return aiohttp.web.Response(status=504)

    with raises("unreachable", tickwire.OutcomeUnknown) as caught:
        async with relay(change) as url, tickwire.publisher(url, key=KEY, retry_for=0.3) as out:
            await out.trade("LOST", price=1, id=7)
    assert [record["trade"] for record in caught[0].unknown] == [7]
    with raises("invalid_price", tickwire.Rejected) as caught:
        async with tickwire.publisher(WRITER, key=KEY) as out:
            await out.quote("BAD", bid="1,5")
            await out.quote("GOOD", bid="1.5")
    assert [it.record["symbol"] for it in caught[0].rejected] == ["BAD"]
    rejections = []
    async with tickwire.publisher(WRITER, key=KEY, on_rejected=rejections.append) as out:
        await out.quote("BAD", bid=-1)
    assert [it.code for it in rejections] == ["invalid_price"]


async def check_numbers_and_times_reach_a_data_frame():
    import numpy
    import pandas

    noon = pandas.Timestamp.now(UTC).floor("1D") - pandas.Timedelta(hours=12)
    async with tickwire.publisher(WRITER, key=KEY) as out:
        prices = [0.1, numpy.float32(0.3), numpy.float64(1e-05), Decimal("1E+2")]
        for minute, price in enumerate(prices):
            await out.trade("FRAME", price=price, size=numpy.int64(2), id=numpy.int64(minute), ts=noon + pandas.Timedelta(minutes=minute))
        for id in [pandas.NA, pandas.NA, numpy.nan, numpy.float64(7)]:
            await out.trade("HOLES", price=1, size=pandas.NA, id=id)
        await out.flush()
        assert [trade["trade"][0] for trade in trades_of("HOLES")] == ["p", "p", "p", "7"]
        try:
            await out.trade("FRAME", price=1, ts=noon.tz_localize(None))
            raise AssertionError("a time without a zone is accepted")
        except ValueError:
            pass
    async with tickwire.connect(URL) as tw:
        async for bar in tw.bars("FRAME", "1m", price="trade"):
            if bar.close == 100:
                break
    frame = tickwire.read_bars(URL, "FRAME", start=noon.date())
    exact = tickwire.read_bars(URL, "FRAME", start=noon, exact=True)
    assert list(frame.close) == [0.1, 0.3, 1e-05, 100] and list(frame.volume) == [2] * 4 and not frame.gap.any(), frame
    assert list(exact.close) == [Decimal(text) for text in ("0.1", "0.3", "0.00001", "100")], exact
    assert frame.index[0] == noon and frame.index.equals(exact.index) and list(frame) == list(exact)
    empty = tickwire.read_bars(URL, "FRAME", end="2020-01-01")
    assert empty.empty and list(empty) == list(frame), empty
    for period in (f"{noon:%Y}", f"{noon:%Y-%m}"):
        assert tickwire.read_bars(URL, "FRAME", start=period, end=period).equals(frame), period
    assert tickwire.read_bars(URL, "FRAME", start=str(noon.year + 1)).empty
    assert tickwire.read_bars(URL, "FRAME", start=noon.year + 1).equals(frame), "a number is a Unix time"
    with raises("unknown_symbol"):
        tickwire.read_bars(URL, "NONE")


asyncio.run(asyncio.wait_for(globals()[sys.argv[1]](), 120))
