#!/usr/bin/env python3
"""Measures what a whole market costs, and prints each figure as a line of JSON. bench/README.md describes the parts.

It fails if a chart or a day is wrong, or if a cost exceeds its budget.
"""

import argparse
import contextlib
import json
import os
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

import market_recorded
from market_model import DAY, MINUTE, Market, full_history, thin_days
from market_nodes import Cluster, Layout, wait_until

Figures = dict[str, float]

# Processor time depends on the machine, so only its growth has a budget, and that of silent symbols a generous one.
BUDGETS = {
    "wide.kib_a_symbol": 8,
    "wide.idle_cores": 0.03,
    "quotes.kib_a_symbol": 50,
    "overfull.peak_of_limit": 1,
    "ranking.longest_wait_ms": 100,
    "postgres.ten_times_the_history.disk_bytes_a_bar": 140,
    "full.kib_a_symbol": 125,
    "thin.kib_a_symbol": 66,
    "embedded.ten_times_the_history.disk_bytes_a_bar": 30,
    "shares.times_parquet": 1,
    "currencies.times_parquet": 1,
    # The longer history fills more of a chart and of the memory. Beyond that, it must cost nothing.
    **{
        f"{store}.ten_times_the_history.{figure}.growth": 3
        for store in ("embedded", "postgres")
        for figure in ("chart_us", "start_cpu_s", "move_cpu_s")
    },
}

# Ten times the symbols, or ten times the history, may cost at most so many times as much.
GROWTH_MAX = 12
GROWING = ["fill_cpu_s", "memory_kib", "chart_us", "start_cpu_s", "move_cpu_s"]

CHARTS = 600

# A ranking can also hold up quotes after its first answer.
RANKING_S = 5

# A silent symbol is saved once more when a bar ends. The cheapest of so many periods has no such moment.
IDLE_PERIODS = 3


@dataclass
class Load:
    wide_symbols: int = 100_000
    full_symbols: int = 1_000
    thin_symbols: int = 10_000
    growing_symbols: int = 200
    growing_days: int = 2
    checked_symbols: int = 20
    followed_symbols: int = 1_000
    idle_s: float = 10


SMOKE_TEST = Load(wide_symbols=1_500, full_symbols=2, thin_symbols=10, growing_symbols=6, growing_days=2, checked_symbols=2, idle_s=0.1)


@dataclass
class Benchmark:
    tickwire: str
    load: Load

    @contextlib.contextmanager
    def cluster(self, layout: Layout) -> Iterator[Cluster]:
        with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as running:
            yield Cluster(self.tickwire, layout, folder, running)

    def memory(self, layout: Layout, symbols: int, seconds: list[int], *, has_trades: bool = True) -> Figures:
        """What each symbol adds to a node. Those with several records get them side by side, so all count as busy."""
        market = Market(symbols, self.load.checked_symbols, has_trades=has_trades)
        with self.cluster(layout) as cluster:
            cluster.start()
            empty_kib = cluster.memory_kib()
            market.play(cluster, seconds)

            time.sleep(self.load.idle_s)
            figures = {"kib_a_symbol": (cluster.memory_kib() - empty_kib) / symbols}

            cluster.follow([f"bars:{name}:1h" for name in market.names[: self.load.followed_symbols]])
            periods = (cluster.cpu_s_of(lambda: time.sleep(self.load.idle_s)) for _ in range(IDLE_PERIODS))
            figures["idle_cores"] = min(periods) / self.load.idle_s
            market.check(cluster)
            market.check_every_symbol(cluster)
            return figures

    def wide(self) -> Figures:
        return self.memory(Layout(1, "embedded"), self.load.wide_symbols, [int(time.time()) - 2 * MINUTE])

    def full(self) -> Figures:
        return self.memory(Layout(1, "none"), self.load.full_symbols, full_history())

    def quotes(self) -> Figures:
        return self.memory(Layout(1, "none"), self.load.full_symbols, full_history(), has_trades=False)

    def overfull(self) -> Figures:
        """A node gets a market that needs several times its memory. It must give up bars, and take all prices."""
        limit_mib = 512
        market = Market(40_000, self.load.checked_symbols)
        first = int(time.time()) - DAY
        with self.cluster(Layout(1, "embedded", f"{limit_mib}MiB")) as cluster:
            cluster.start()
            peak_kib = 0
            for minute in range(30):
                market.send(cluster, [first + minute * MINUTE], market.names)
                peak_kib = max(peak_kib, cluster.memory_kib())

            assert all(market.has_day(cluster, name) for name in market.samples), "a day is wrong"
            return {"peak_of_limit": peak_kib / 1_024 / limit_mib}

    def thin(self) -> Figures:
        return self.memory(Layout(1, "none", "4GiB"), self.load.thin_symbols, thin_days(4))

    def ranking(self) -> Figures:
        """How long a quote waits while two nodes rank their symbols for the first time."""
        market = Market(4_000, self.load.checked_symbols)
        now = int(time.time())
        with self.cluster(Layout(2, "none")) as cluster, ThreadPoolExecutor() as threads:
            cluster.start()
            market.play(cluster, list(range(now - DAY, now - MINUTE, 5 * MINUTE)), self.load.growing_symbols)

            answer = threads.submit(cluster.get_apart, "/v1/topics/top:movers")
            waits: list[float] = []
            end = time.monotonic() + RANKING_S
            while time.monotonic() < end or not answer.done():
                second, symbol = divmod(len(waits), len(market.names))
                began = time.monotonic()
                market.send(cluster, [now + second], [market.names[symbol]])
                waits.append(time.monotonic() - began)

            assert '"symbol": "S' in json.dumps(answer.result()), "the ranking is empty"
            return {"longest_wait_ms": 1e3 * max(waits)}

    def life(self, store: str, symbols: int, days: int) -> Figures:
        """Three nodes get a history and serve charts. Then one of them leaves and returns, and then all start again."""
        market = Market(symbols, self.load.checked_symbols)
        seconds = thin_days(days)
        with self.cluster(Layout(3, store)) as cluster:

            def read_charts() -> None:
                for number in range(CHARTS):
                    assert cluster.get(f"/v1/bars/{market.names[number % symbols]}?interval=1m&limit=300")["bars"]

            def start() -> None:
                cluster.start()
                wait_until("the days", lambda: all(market.has_day(cluster, name) for name in market.samples))
                cluster.settle()

            def move() -> None:
                cluster.stop(2)
                start()

            cluster.start()
            empty_kib = cluster.memory_kib()

            # A changed symbol is saved once a second. So its replay must be equally fast in each size of the market.
            figures = {"fill_cpu_s": cluster.cpu_s_of(lambda: market.play(cluster, seconds, self.load.growing_symbols))}
            figures["memory_kib"] = cluster.memory_kib() - empty_kib
            figures["chart_us"] = 1e6 * cluster.cpu_s_of(read_charts) / CHARTS

            # A small market still has all its rows in the journal, and packs them only now.
            figures["fill_cpu_s"] += cluster.cpu_s_of(cluster.stop)
            figures["start_cpu_s"] = cluster.cpu_s_of(start)
            figures["disk_bytes_a_bar"] = cluster.disk_bytes() / market.bars(seconds)
            figures["move_cpu_s"] = cluster.cpu_s_of(move)
            market.check(cluster)
            return figures

    def growth(self, store: str) -> Figures:
        symbols = self.load.growing_symbols
        days = self.load.growing_days
        figures = self.life(store, symbols, days)
        if self.load is SMOKE_TEST:
            return figures

        for name, size in (("ten_times_the_symbols", (10 * symbols, days)), ("ten_times_the_history", (symbols, 10 * days))):
            larger = self.life(store, *size)
            figures |= {f"{name}.{figure}": value for figure, value in larger.items()}
            figures |= {f"{name}.{figure}.growth": larger[figure] / figures[figure] for figure in GROWING}
        return figures

    def recorded(self, read: Callable[[Path], Iterator[dict]]) -> Figures:
        records = list(read(Path(os.environ.get("TICKWIRE_DATA", "")).resolve()))
        assert records, "set TICKWIRE_DATA to the folder with recorded data"
        with self.cluster(Layout(1, "embedded")) as cluster:
            return market_recorded.measure(cluster, records)


PARTS: dict[str, Callable[[Benchmark], Figures]] = {
    "wide": Benchmark.wide,
    "full": Benchmark.full,
    "quotes": Benchmark.quotes,
    "thin": Benchmark.thin,
    "overfull": Benchmark.overfull,
    "ranking": Benchmark.ranking,
    "embedded": lambda benchmark: benchmark.growth("embedded"),
    "postgres": lambda benchmark: benchmark.growth("postgres"),
    "shares": lambda benchmark: benchmark.recorded(market_recorded.shares),
    "currencies": lambda benchmark: benchmark.recorded(market_recorded.currencies),
}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("tickwire")
    parser.add_argument("parts", nargs="*", help=f"some of {', '.join(PARTS)}; by default all")
    parser.add_argument("--smoke-test", action="store_true", help="a tiny load, without budgets")
    options = parser.parse_intermixed_args()
    if unknown := set(options.parts) - set(PARTS):
        parser.error(f"there is no part {unknown.pop()}")

    benchmark = Benchmark(options.tickwire, SMOKE_TEST if options.smoke_test else Load())
    exceeded = []
    for part in options.parts or PARTS:
        for figure, value in PARTS[part](benchmark).items():
            name = f"{part}.{figure}"
            budget = BUDGETS.get(name, GROWTH_MAX if name.endswith(".growth") else None)
            print(json.dumps({"figure": name, "value": round(value, 3), "budget": budget}), flush=True)
            if budget is not None and value > budget and not options.smoke_test:
                exceeded.append(name)

    if exceeded:
        sys.exit(f"above the budget: {', '.join(exceeded)}")


if __name__ == "__main__":
    main()
