"""The feeds of bench_day.py. Their schedule follows from a seed, so the screens can tell which records an update has replaced."""

import itertools
import random
import ssl
import time
from collections.abc import Iterator
from ctypes import c_int64
from dataclasses import dataclass

from bench_node import KEY
from bench_tickers import connected, received

FEEDS = 6
BATCH_INTERVAL_US = 10_000
RECORDS_PER_TRADE = 11
RECORDS_PER_REQUEST_MAX = 1_000


def now_us() -> int:
    return time.time_ns() // 1_000


def popularity(symbols: range) -> list[float]:
    """Cumulative weights, both for the records of these symbols and for their readers."""
    return list(itertools.accumulate(1 / (rank + 20) for rank in symbols))


def record(symbol: int, ts: int, *, is_trade: bool) -> str:
    price = 20 + symbol % 400 + ts % 23 / 100
    size = 1 + ts % 37
    if is_trade:
        return f'{{"symbol":"S{symbol:05}","ts":{ts},"trade":{ts},"last":"{price:.2f}","last_size":"{size}","side":"sell"}}\n'
    sizes = f'"bid_size":"{size}00","ask_size":"{38 - size}00"'
    return f'{{"symbol":"S{symbol:05}","ts":{ts},"bid":"{price:.2f}","ask":"{price + 0.02:.2f}",{sizes}}}\n'


class Publisher:
    """Sends each request to the next node, as a load balancer would. http.client would take too much CPU time from the nodes."""

    def __init__(self, addresses: list[str], tls: ssl.SSLContext) -> None:
        self.requests = 0
        self._connections = [tls.wrap_socket(connected(address), server_hostname="127.0.0.1") for address in addresses]

    def publish(self, records: list[str]) -> None:
        for first in range(0, len(records), RECORDS_PER_REQUEST_MAX):
            self._post("".join(records[first : first + RECORDS_PER_REQUEST_MAX]))

    def _post(self, body: str) -> None:
        self.requests += 1
        connection = self._connections[self.requests % len(self._connections)]
        headers = f"Authorization: Bearer {KEY}\r\nContent-Type: application/x-ndjson\r\nContent-Length: {len(body)}"
        connection.sendall(f"POST /v1/quotes HTTP/1.1\r\nHost: 127.0.0.1\r\n{headers}\r\n\r\n{body}".encode())
        response = received(connection)
        while not response.rstrip().endswith(b"}"):
            response += received(connection)
        assert b'"rejected_total":0' in response, response[:1_000]


@dataclass
class Feed:
    symbols: range
    records_per_second: float
    # These are shared with the main process. The feed waits while the start is 0.
    start_us: c_int64
    end_us: c_int64
    requests: c_int64

    def batches(self) -> Iterator[tuple[int, list[int]]]:
        """When each batch is due, and its symbols. The `ts` of its records counts up from that time."""
        chance = random.Random(self.symbols.start)
        weights = popularity(self.symbols)
        size = self.records_per_second * BATCH_INTERVAL_US / 1e6
        due_us = self.start_us.value + self.symbols.start * BATCH_INTERVAL_US // FEEDS
        while due_us < self.end_us.value:
            yield due_us, chance.choices(self.symbols, cum_weights=weights, k=int(size + chance.random()))
            due_us += BATCH_INTERVAL_US

    def run(self, addresses: list[str], tls: ssl.SSLContext) -> None:
        while not self.start_us.value:
            time.sleep(0.1)
        publisher = Publisher(addresses, tls)
        kinds = itertools.cycle(range(RECORDS_PER_TRADE))
        records = []
        for due_us, symbols in self.batches():
            records += [record(symbol, ts, is_trade=next(kinds) == 0) for ts, symbol in enumerate(symbols, due_us)]
            early_us = due_us - now_us()
            # After a late response, the batches that are overdue share one request.
            if early_us > -BATCH_INTERVAL_US:
                time.sleep(max(0, early_us) / 1e6)
                publisher.publish(records)
                records.clear()
                self.requests.value = publisher.requests
        publisher.publish(records)
