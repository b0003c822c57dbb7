"""Runs one check of python-watchlists.test.mjs: watchlists.py NAME CONTROL_URL"""

import asyncio
import json
import sys
import time
import urllib.request
from collections.abc import Callable
from decimal import Decimal
from typing import Any

import tickwire

LOCKED = "[auth.anonymous]\nread = false\n"
SOCKET = '[[socket]]\npath = "/socket"\n'
MANY = [f"S{number}" for number in range(2000)]


def blocking(*command: object) -> Any:
    return json.load(urllib.request.urlopen(sys.argv[2], json.dumps(command).encode()))


async def do(*command: object) -> Any:
    return await asyncio.to_thread(blocking, *command)


def summary(watchlist: tickwire.Watchlist) -> dict[str, str]:
    return {symbol: f"{row.error.code if row.error else row.status} {row.bid}" for symbol, row in watchlist.table.items()}


async def until(watchlist: tickwire.Watchlist, holds: Callable[[], object]) -> None:
    """It looks only after each yielded table, so a change that wakes no reader fails."""
    try:
        async with asyncio.timeout(40):
            while not holds():
                await anext(watchlist)
    except TimeoutError:
        raise AssertionError(list(watchlist.table.values())[-5:]) from None


async def shows(watchlist: tickwire.Watchlist, **rows: str) -> None:
    await until(watchlist, lambda: summary(watchlist) == rows)


async def live_quotes(stream: tickwire.Stream[tickwire.Quote], count: int, bid: str) -> dict[str, tickwire.Quote]:
    quotes: dict[str, tickwire.Quote] = {}
    while len(quotes) < count:
        quote = await anext(stream)
        if (quote.status, str(quote.bid)) == ("live", bid):
            quotes[quote.symbol] = quote
    return quotes


async def error_of(stream: tickwire.Stream[Any]) -> str:
    try:
        while True:
            await anext(stream)
    except tickwire.TickwireError as error:
        return error.code


async def check_rows_are_exact_and_follow_edits_and_a_restart() -> None:
    async with tickwire.connect(await do("start", SOCKET + "compress = true")) as tw:
        assert (await do("proxy"))["isCompressed"]
        await do("publish", ["A", "B", "C"], "1.10")
        invalid = ["no symbol", "x" * 300, "\ud800"]
        watchlist = tw.watchlist(["A", "C", *invalid], ["bid", "ts", "crossed"], max_rate="20ms")
        watchlist.add(["B", "NEW"])
        watchlist.remove("C")
        async with watchlist:
            assert summary(watchlist) == {"A": "live 1.10", "B": "live 1.10", "NEW": "unknown_symbol None"} | dict.fromkeys(invalid, "unknown_symbol None")
            assert [watchlist.table[symbol].status for symbol in ("NEW", "no symbol")] == ["stale", "refused"]
            async with tw.watchlist([], ["bid"]) as empty:
                assert await anext(empty) == {}
            watchlist.remove([*invalid, "NEW"])
            before = watchlist.table
            await do("publish", ["A"], "9.000000010")
            await shows(watchlist, A="live 9.000000010", B="live 1.10")
            row = watchlist.table["A"]
            assert (row.ts, row.crossed) == ((await tw.quote("A")).ts, True) and not hasattr(row, "ask")
            assert before["A"].bid == Decimal("1.1") and before["B"] is watchlist.table["B"]
            for pause in range(20):
                watchlist.remove("B")
                watchlist.add("B")
                await asyncio.sleep(pause / 10_000)
            await shows(watchlist, A="live 9.000000010", B="live 1.10")
            await do("restart")
            watchlist.remove("A")
            watchlist.add("C")
            await do("publish", ["B", "C"], "2")
            await shows(watchlist, B="live 2", C="live 2")
            assert await do("listed") == 2
        assert set(summary(watchlist).values()) == {"closed None"}


async def check_rows_follow_new_tokens() -> None:
    token = await do("token", "A")
    async with tickwire.connect(await do("start", LOCKED), token=lambda: token) as tw:
        await do("publish", ["A", "B"], "1")
        watchlist = tw.watchlist(["A", "B"], ["bid", "high"])
        quotes = tw.tickers(["A", "B"], max_rate="20ms")
        await shows(watchlist, A="live 1", B="unauthorized None")
        assert await error_of(quotes) == "unauthorized"
        token = await do("token", "B")
        await shows(watchlist, A="unauthorized None", B="live 1")
        assert (await do("proxy"))["sockets"] == 1
        tw.set_token(await do("token", "*"))
        assert set(summary(watchlist).values()) == {"connecting None"}
        await shows(watchlist, A="live 1", B="live 1")
        await live_quotes(quotes, 2, "1")
        tw.set_token("a.b.c")
        assert await error_of(watchlist) == "token_invalid"
    assert await error_of(watchlist) == "closed"


async def check_rows_above_the_limits_wait_for_room() -> None:
    # Invalid symbols count towards the limits, and cost the node little.
    filler = [f"no {number}" for number in range(5000)]
    async with tickwire.connect(await do("start", SOCKET + "compress = true")) as tw:
        await do("publish", ["A"], "1")
        async with tw.watchlist([*filler, "A"], ["bid"]) as first:
            assert summary(first)["A"] == "watchlist_full None"
            first.remove(filler[0])
            await until(first, lambda: first.table["A"].status == "live")
            async with tw.watchlist(filler, ["bid"]):
                third = tw.watchlist("A", ["bid"])
                await shows(third, A="watchlist_full None")
            await shows(third, A="live 1")


async def check_busy_edits_are_repeated() -> None:
    from aiohttp import web

    events = []

    async def handle(request: web.BaseRequest) -> web.WebSocketResponse:
        socket = web.WebSocketResponse()
        await socket.prepare(request)
        async for message in socket:
            *head, event, _ = message.json()
            is_ok = event in events
            events.append(event)
            reply = {"status": "ok", "response": {"fields": ["bid", "market_open", "status"]}} if is_ok else {"status": "error", "response": {"reason": "busy"}}
            await socket.send_json([*head, "phx_reply", reply])
            if is_ok and event == "add":
                await socket.send_json([head[0], None, head[2], "rows", {"whole": [[0, "A", "1", True, "ok"]], "changed": [[0, 0, False]]}])
        return socket

    runner = web.ServerRunner(web.Server(handle))
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    async with tickwire.connect(f"http://127.0.0.1:{runner.addresses[0][1]}") as tw, tw.watchlist("A", ["bid", "market_open"]) as watchlist:
        assert watchlist.table["A"].raw == {"bid": "1", "market_open": False}
    assert events.count("phx_join") == events.count("add") == 2


async def check_tickers_of_2000_symbols_work_with_small_frames() -> None:
    async with tickwire.connect(await do("start", SOCKET + 'max_frame = "1KiB"')) as tw:
        await do("publish", MANY, "1")
        async with tw.tickers(MANY[:2]):
            assert await do("listed") == 0, "a list would conflate their updates"
        streams = [tw.tickers(MANY), tw.tickers(MANY, max_rate="100ms")]
        async with tw.trades("OTHER"):
            for stream in streams:
                await live_quotes(stream, len(MANY), "1")
        assert await do("listed") == 2 * len(MANY)
        await do("publish", ["S7"] * 3, "2")
        await do("publish", ["S7"], "3")
        own = await tw.quote("S7")
        for stream in streams:
            count = 0
            while (quote := await anext(stream)).bid != 3:
                count += quote.n
            assert count + quote.n == 4 and quote.raw | {"n": 0} == own.raw | {"n": 0} and quote.age is not None, (quote.raw, own.raw)
        assert await error_of(tw.tickers(["S7", "no symbol"], max_rate="1s")) == "unknown symbol"


async def check_paused_list_is_not_live_until_it_has_caught_up() -> None:
    def outrun_the_reader(last_bid: str) -> None:
        for bid in ["2", "3", "4", "5", last_bid]:
            blocking("publish", MANY, bid)
            time.sleep(0.1)
        time.sleep(3.2)

    async def recovers_with(bid: int) -> None:
        async for table in watchlist:
            live = [row.bid for row in table.values() if row.status == "live"]
            assert set(live) <= {bid}, set(live)
            if len(live) == len(MANY):
                return

    async with tickwire.connect(await do("start", '[limits]\noutbox_bytes = "64KiB"')) as tw:
        await do("publish", MANY, "1")
        watchlist = tw.watchlist(MANY, ["bid", "ts"], max_rate="20ms")
        await recovers_with(1)
        outrun_the_reader("6")
        assert set(summary(watchlist).values()) == {"connection_late 1"}
        await recovers_with(6)
        await do("silence")
        await asyncio.to_thread(outrun_the_reader, "7")
        assert watchlist.status != "live"
        await asyncio.gather(recovers_with(7), do("mend"))


async def check_named_fields_are_published_and_read_with_their_digits() -> None:
    url = await do("start", 'fields = ["delta"]')
    async with tickwire.connect(url) as tw, tickwire.publisher(url, key=await do("key")) as out:
        await out.trade("A", price=11, id=1, named={"delta": Decimal("-0.250"), "previous_close": 10})
        async with tw.watchlist(["A"], ["change"], named=["delta"]) as watchlist:
            await until(watchlist, lambda: str(watchlist.table["A"].named.get("delta")) == "-0.250")
            assert watchlist.table["A"].change == 1

            await out.quote("A", named={"delta": None})
            await until(watchlist, lambda: watchlist.table["A"].named == {"delta": None})
        await shows(tw.watchlist(["A"], ["bid"], named=["gamma"]), A="invalid_params None")


async def check_long_polling_replaces_a_blocked_websocket_and_notices_a_lost_response() -> None:
    url = await do("start", LOCKED)
    await do("proxy", {"blocksUpgrades": True})
    symbols = MANY[:150]
    await do("publish", symbols, "1")
    async with tickwire.connect(url, token=await do("token", "*")) as tw, tw.watchlist(symbols, ["bid"]) as watchlist:
        await shows(watchlist, **dict.fromkeys(symbols, "live 1"))
        await do("proxy", {"loses": "2.71828"})
        await do("publish", ["S0"], "2.71828")
        await until(watchlist, lambda: summary(watchlist)["S0"] == "live 2.71828")
        assert (await do("proxy"))["loses"] is None
        tw.set_token("a.b.c")
        assert await error_of(watchlist) == "token_invalid"


asyncio.run(asyncio.wait_for(globals()[sys.argv[1]](), 120))
