"""Runs one check with pandas, pickle or a Jupyter kernel against a real node: ecosystem.py NAME URL"""

import asyncio
import copy
import dataclasses
import importlib.metadata
import json
import multiprocessing
import os
import pickle
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import contextmanager
from decimal import Decimal
from typing import Any

import tickwire

URL = sys.argv[2]
KEY = os.environ["TICKWIRE_KEY"]
PATIENCE = 60


async def publish(symbol: str, *, has_book: bool = False) -> None:
    async with tickwire.publisher(URL, key=KEY) as out:
        await out.quote(symbol, bid="1.10", ask="1.20", named={"open_interest": 7})
        await out.trade(symbol, price="1.15", size=3)
        if has_book:
            await out.book(symbol, bids=[(1, 1)], asks=[(2, 1)])


def read_values(symbol: str) -> dict[str, Any]:
    """Values of each kind, also for a symbol without a quote and for an invalid one."""
    with tickwire.connect_sync(URL) as tw, tw.trades(symbol) as trades:
        asyncio.run(publish(symbol, has_book=True))
        values: dict[str, Any] = {"trades": [next(trades)], "quotes": [tw.quote(symbol), next(tw.tickers("NONE"))]}
        values["bars"] = [next(tw.bars(symbol, price="trade"))]
        values["books"] = [next(book for book in tw.books(symbol) if book.bids)]
        with tw.watchlist(["NONE", symbol, "not valid"], ["bid", "last"], named=["open_interest"]) as watchlist:
            return values | {"table": watchlist.table}


def throw(error: Exception) -> None:
    raise error


def check_values_and_errors_equal_their_copies_also_from_a_process_pool() -> None:
    values = read_values("COPIED")
    table = values.pop("table")
    rejection = tickwire.Rejection({"symbol": "A"}, "invalid_price", "it is negative")
    records = [rejection, *table.values(), *(value for kind in values.values() for value in kind)]
    publish_errors = (tickwire.PublishError, tickwire.Rejected, tickwire.OutcomeUnknown)
    errors = [
        tickwire.TickwireError("unauthorized", "no token", 401),
        tickwire.TradesMissed("A", "forgotten", 3),
        *(kind("unreachable", "no answer", [rejection], [{"symbol": "B"}]) for kind in publish_errors),
    ]
    exported = [item for item in vars(tickwire).values() if isinstance(item, type)]
    kinds = {kind for kind in exported if dataclasses.is_dataclass(kind) or issubclass(kind, Exception)}
    assert kinds == {type(value) for value in records + errors}

    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
        for value in [table, *records, *errors]:
            copies = [copy.copy(value), copy.deepcopy(value), pickle.loads(pickle.dumps(value))]
            for other in [*copies, pool.submit(copy.copy, value).result()]:
                assert other == value and repr(other) == repr(value), (other, value)
        for error in errors:
            raised = pool.submit(throw, error).exception()
            assert (type(raised), str(raised), vars(raised)) == (type(error), str(error), vars(error)), raised

    assert errors[0] != tickwire.TickwireError("unauthorized", "no token", 403)
    for record in records:
        assert dataclasses.asdict(record).get("error") == getattr(record, "error", None)
        assert dataclasses.replace(record) == record


def check_each_field_is_a_column_of_a_data_frame() -> None:
    import pandas

    values = read_values("FRAMED")
    quotes = pandas.DataFrame(values["quotes"])
    assert list(quotes.bid) == [Decimal("1.10"), None] and quotes.error[1].code == "unknown_symbol", quotes
    assert pandas.DataFrame(values["trades"]).price[0] == pandas.DataFrame(values["bars"]).close[0] == Decimal("1.15")

    table = values["table"]
    rows = pandas.DataFrame(row.to_dict() for row in table.values())
    assert list(rows) == ["symbol", "status", "error", "bid", "last", "open_interest", "delay"], list(rows)
    assert list(rows.status) == ["stale", "live", "refused"]
    assert list(rows.bid) == [None, Decimal("1.10"), None] and list(rows.open_interest) == [None, 7, None], rows
    assert rows.set_index("symbol").loc["FRAMED", "last"] == Decimal("1.15")
    assert pickle.loads(pickle.dumps(rows)).equals(rows)
    assert not hasattr(table["FRAMED"], "ask")

    # Programs for 0.6.0 pass rows on like this.
    assert tickwire.Row(**json.loads(json.dumps(dataclasses.asdict(table["FRAMED"])))) == table["FRAMED"]


class Notebook:
    def __init__(self, manager: Any, client: Any) -> None:
        self._manager = manager
        self._client = client

    def run(self, cell: str, expected: str = "", *, interrupt: bool = False) -> None:
        """`expected` is the output and the name of any exception. `interrupt` stops the cell at its first output."""
        output: list[str] = []

        def show(message: dict[str, Any]) -> None:
            if message["msg_type"] == "stream":
                output.append(message["content"]["text"])
                if interrupt and len(output) == 1:
                    self._manager.interrupt_kernel()

        reply = self._client.execute_interactive(cell, output_hook=show, timeout=PATIENCE, stop_on_error=False)
        output.append(reply["content"].get("ename", ""))
        assert "".join(output).split() == expected.split(), (cell, output)


@contextmanager
def open_notebook() -> Iterator[Notebook]:
    from jupyter_client.manager import start_new_kernel

    manager, client = start_new_kernel(startup_timeout=PATIENCE)
    try:
        yield Notebook(manager, client)
    finally:
        client.stop_channels()
        manager.shutdown_kernel(now=True)


def check_a_notebook_keeps_its_client_between_cells_and_after_an_interrupt() -> None:
    connect = f"tw = tickwire.connect_sync({URL!r})"
    threads = "[thread for thread in threading.enumerate() if thread.name == 'tickwire']"
    with open_notebook() as notebook:
        notebook.run(f"import asyncio, threading, tickwire\nasyncio.get_running_loop()\n{connect}")
        notebook.run(f"trades = tw.trades('CELL').__enter__()\n[first] = {threads}")

        waiting = "threading.Timer(0.1, print, ['waiting'], {'flush': True}).start()\nnext(trades)"
        notebook.run(waiting, "waiting KeyboardInterrupt", interrupt=True)
        asyncio.run(publish("CELL"))
        notebook.run("print(next(trades).price, tw.quote('CELL').bid)", "1.15 1.10")

        # The cell runs again. Its former client lasts as long as one of its streams.
        notebook.run(connect)
        asyncio.run(publish("CELL"))
        notebook.run("print(next(trades).price)", "1.15")
        # IPython keeps the frames of the last exception.
        notebook.run("1 / 0", "ZeroDivisionError")
        notebook.run("del trades\nimport gc\ngc.collect()\nfirst.join()")

        notebook.run(f"tw.close()\nprint({threads})\ntw.quote('CELL')", "[] TickwireError")


def check_a_program_exits_quietly_with_an_open_client() -> None:
    asyncio.run(publish("EXIT"))
    start = f"tw = tickwire.connect_sync({URL!r})\nquotes = tw.tickers('EXIT')\nprint(next(quotes).bid)"
    programs = [start, f"atexit.register(lambda: tw.close())\n{start}", f"{start}\ndel tw, quotes"]
    for program in programs:
        command = [sys.executable, "-W", "error::ResourceWarning", "-c", f"import atexit, tickwire\n{program}"]
        result = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE, check=False)
        assert (result.returncode, result.stdout, result.stderr) == (0, "1.10\n", ""), result


def check_the_wheel_has_both_licences() -> None:
    files = importlib.metadata.files("tickwire") or []
    texts = {file.name: file.read_text() for file in files if file.name.startswith("LICENSE")}
    assert "Apache License" in texts["LICENSE-APACHE"] and "free of charge" in texts["LICENSE-MIT"]


if __name__ == "__main__":
    globals()[sys.argv[1]]()
