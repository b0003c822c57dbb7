"""Measures edge nodes: bench_edge.py TICKWIRE NATS [PART…]. bench/README.md explains the parts.

TICKWIRE_DATA has the recorded quotes for the part `nats`. SMALL=1 takes small sizes, to try the program with a debug build.
"""

import contextlib
import functools
import json
import os
import signal
import statistics
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

from bench_grpc import Call, Subscription, Uplink
from bench_leaf import started_leaf
from bench_node import Node, cluster_settings, request, shown, started
from bench_tickers import (
    TOPICS_PER_SOCKET,
    Client,
    checked_gaps,
    clients_of,
    create_symbols,
    publishing,
    read_for,
    read_until,
)
from edge_nodes import site_keys, site_secret, started_site, uplinks
from slow_line import DELAY_S, Line, opened_line

TICKWIRE, NATS, *CHOSEN = sys.argv[1:]
IS_SMALL = bool(os.environ.get("SMALL"))
RUNS = 1 if IS_SMALL else 3
SECONDS = 2 if IS_SMALL else 5
MANY = 10 if IS_SMALL else 100
CUT_SYMBOLS = 20 if IS_SMALL else 1_000
CUT_SECONDS = 7 if IS_SMALL else 30
RECORDED_SECONDS = 15
# Updates a second of each symbol.
RATE = 10
SITE = "site"
FOLLOW_ALL = 'edge.follow=["ticker:*"]'


def report(text: str, goal: str = "", is_reached: bool = True) -> None:
    print(text + (f"\n  goal: {goal}: {'reached' if is_reached else 'MISSED'}" if goal else ""), flush=True)


def started_core(*settings: str) -> contextlib.AbstractContextManager[Node]:
    return started(TICKWIRE, "auth.publish=open", site_keys(SITE), *settings)


@contextlib.contextmanager
def linked_site(core: Node, *settings: str) -> Iterator[tuple[Line, Node]]:
    with opened_line(core.addresses["grpc"]) as line, started_site(TICKWIRE, SITE, [line], *settings) as site:
        yield line, site


def stale_count(clients: list[Client]) -> int:
    return sum(len(client.stale) for client in clients)


def join_ms(address: str, symbols: list[str], status: str = "ok") -> float:
    """The median. Each symbol is joined once."""
    client = Client(address)
    with client.socket:
        times = [client.join([symbol]) * 1e3 for symbol in symbols]
    assert len(client.stale) == (len(symbols) if status == "stale" else 0), f"expected only joins with the status {status}"
    return statistics.median(times)


def join() -> None:
    with started_core() as core:
        symbols = create_symbols(core, TOPICS_PER_SOCKET)
        with linked_site(core, FOLLOW_ALL) as (line, site), opened_line(core.addresses["http"]) as direct:
            read_until("the followed symbols", [], lambda: site.metric("tickwire_edge_topics") >= len(symbols))
            far = join_ms(direct.address, symbols[:10])
            near = [join_ms(core.addresses["http"], symbols) for _ in range(RUNS)]
            linked = [join_ms(site.addresses["http"], symbols) for _ in range(RUNS)]
            line.cut()
            read_until("the cut", [], lambda: uplinks(site) == 0)
            cut = [join_ms(site.addresses["http"], symbols, "stale") for _ in range(RUNS)]
    text = f"p50 of a join at the site: {shown(linked, 'ms')}; during a cut {shown(cut, 'ms')}; at the core {shown(near, 'ms')}; over the line {far:.1f} ms"
    report(text, "at most 1 ms", max(statistics.median(linked), statistics.median(cut)) <= 1)


def arrivals(client: Client) -> dict[int, float]:
    """Collects the times of a client's updates by their `seq`."""
    times: dict[int, float] = {}
    client.on_update = lambda update, now: times.setdefault(update["seq"], now)
    return times


def delay() -> None:
    with started_core() as core, linked_site(core) as (_, site), opened_line(core.addresses["http"]) as direct:
        symbols = create_symbols(core, 1)
        clients = [clients_of(address, symbols)[0] for address in (core.addresses["http"], site.addresses["http"], direct.address)]
        with publishing(core, symbols, 100):
            read_for(1, clients)
            at_core, *others = map(arrivals, clients)
            read_for(SECONDS, clients)
    at_site, over_line = ([(times[seq] - at_core[seq]) * 1e3 for seq in times.keys() & at_core.keys()] for times in others)
    p50 = statistics.median(at_site)
    p99 = statistics.quantiles(at_site, n=100, method="inclusive")[98]
    anchor = f"at a client of the core over the line {statistics.median(over_line):.2f} ms"
    report(f"an update arrives later at the site by {p50:.2f} ms (p50), {p99:.2f} ms (p99); {anchor}; {checked_gaps(clients)}", "at most 42 ms", p50 <= 42)


def seconds_until_stale(line: Line, clients: list[Client], count: int) -> float:
    line.cut()
    began = time.monotonic()
    read_until("stale", clients, lambda: stale_count(clients) == count)
    return time.monotonic() - began


def seconds_until_ok(line: Line, clients: list[Client]) -> float:
    line.mend()
    began = time.monotonic()
    read_until("ok", clients, lambda: stale_count(clients) == 0)
    return time.monotonic() - began


def stale() -> None:
    runs = []
    with started_core() as core, linked_site(core) as (line, site):
        symbols = create_symbols(core, 10)
        clients = clients_of(site.addresses["http"], symbols)
        with publishing(core, symbols, RATE):
            for _ in range(RUNS):
                read_for(0.5, clients)
                runs.append(seconds_until_stale(line, clients, len(symbols)))
                seconds_until_ok(line, clients)
    report(f"from a cut to stale: {shown(runs, 's')}; {checked_gaps(clients)}", "at most 6 s", max(runs) <= 6)


def take_over(nodes: dict[str, Node], symbols: list[str]) -> tuple[float, Client]:
    """The seconds from a cut of the active link to the next update."""
    with contextlib.ExitStack() as running:
        lines = {name: running.enter_context(opened_line(node.addresses["grpc"])) for name, node in nodes.items()}
        site = running.enter_context(started_site(TICKWIRE, SITE, list(lines.values())))
        read_until("the second uplink", [], lambda: uplinks(site) == 2)
        active = json.loads(request(site.url("admin", "/observe/sites")))["rows"][0]["node"]
        [client] = clients_of(site.addresses["http"], symbols)
        read_for(0.3, [client])
        lines[active].cut()
        began = time.monotonic()
        # The site may still deliver updates from before the cut.
        read_for(1, [client])
        before = client.updates
        read_until("an update", [client], lambda: client.updates > before)
        seconds = time.monotonic() - began
        read_for(0.5, [client])
        assert site.metric("tickwire_edge_cuts_total") == 0, "the standby link has not taken over"
        return seconds, client


def standby() -> None:
    with contextlib.ExitStack() as running:
        nodes = {f"n{index}": running.enter_context(started_core(*own)) for index, own in enumerate(cluster_settings(2))}
        symbols = create_symbols(nodes["n0"], 10)
        with publishing(nodes["n0"], symbols, RATE):
            runs = [take_over(nodes, symbols) for _ in range(RUNS)]
    seconds = [run[0] for run in runs]
    gaps = checked_gaps([run[1] for run in runs])
    report(f"from a cut of the active link to the next update: {shown(seconds, 's')}; {gaps}", "at most 6 s", max(seconds) <= 6)


def recovery() -> None:
    with started_core() as core, linked_site(core, FOLLOW_ALL) as (line, site):
        symbols = create_symbols(core, CUT_SYMBOLS)
        clients = clients_of(site.addresses["http"], symbols)
        with publishing(core, symbols, RATE):
            read_for(2, clients)
            read_for(CUT_SECONDS - seconds_until_stale(line, clients, len(symbols)), clients)
            before = sum(client.covered - client.updates for client in clients)
            seconds = seconds_until_ok(line, clients)
            explained = sum(client.covered - client.updates for client in clients) - before
            read_for(1, clients)
    load = f"{len(symbols)} symbols with {RATE} updates/s"
    gaps = f"n explains {explained} updates; {checked_gaps(clients)}"
    report(f"after a cut of {CUT_SECONDS} s, {load} are ok in {seconds:.2f} s; a round trip takes {2 * DELAY_S} s; {gaps}", "at most 1 s", seconds <= 1)


def line_bytes() -> None:
    results = []
    clients: list[Client] = []
    with started_core() as core, linked_site(core) as (line, site):
        symbols = create_symbols(core, 10)
        with publishing(core, symbols, RATE):
            for count in (1, MANY):
                while len(clients) < count:
                    clients += clients_of(site.addresses["http"], symbols)
                read_for(1, clients)
                bytes_before = line.carried_bytes()
                updates_before = clients[0].covered
                read_for(SECONDS, clients)
                results.append((line.carried_bytes() - bytes_before) / (clients[0].covered - updates_before))
    one, many = results
    text = f"bytes on the line for each update: {one:.1f} with 1 client, {many:.1f} with {MANY}; ratio {many / one:.2f}; {checked_gaps(clients)}"
    report(text, "no growth, within 5 %", many <= 1.05 * one)


def nats() -> None:
    """A client of the core gives each update to NATS at once, so all lines carry the same quotes at the same times."""
    data = os.environ.get("TICKWIRE_DATA")
    assert data, "this part needs recorded quotes: DATA=path"
    feed = f'feed=[{{kind="replay",path={json.dumps(data)},loop=true}}]'
    with started_leaf(NATS, "off") as plain, started_leaf(NATS, "s2_auto") as packed, started_core(feed) as core, linked_site(core) as (line, site):

        def forward(update: dict, _now: float) -> None:
            # A publisher of NATS would not send these fields.
            quote = {name: value for name, value in update.items() if name not in ("epoch", "seq", "n")}
            for leaf in (plain, packed):
                leaf.publisher.publish(f"ticker.{update['symbol']}", json.dumps(quote, separators=(",", ":")))

        def playing() -> list[str]:
            return [quote["symbol"] for quote in json.loads(request(core.url("http", "/v1/quotes")))["quotes"]]

        read_until("recorded quotes", [], lambda: bool(playing()))
        time.sleep(2)
        symbols = playing()
        at_site = clients_of(site.addresses["http"], symbols)
        at_core = clients_of(core.addresses["http"], symbols)
        for client in at_core:
            client.on_update = forward

        def counts_after(seconds: int) -> list[tuple[int, int]]:
            read_for(seconds, [*at_site, *at_core, plain.publisher, plain.subscriber, packed.publisher, packed.subscriber])
            own = (line.carried_bytes(), sum(client.covered for client in at_site))
            return [own, *((leaf.line.carried_bytes(), leaf.subscriber.messages) for leaf in (plain, packed))]

        spans = [(end[0] - start[0], end[1] - start[1]) for start, end in zip(counts_after(3), counts_after(RECORDED_SECONDS))]
    own, as_json, compressed = (size / updates for size, updates in spans)
    load = f"{len(symbols)} symbols, {spans[0][1]} updates in {RECORDED_SECONDS} s; NATS {spans[1][1]} and {spans[2][1]}"
    others = f"NATS {as_json:.1f}, ratio {own / as_json:.2f}; with compression {compressed:.1f}, ratio {own / compressed:.2f}"
    report(f"bytes on the line for each recorded quote: {own:.1f}; {others} ({load})", "at most half of NATS without compression", own <= as_json / 2)


def cpu_seconds(node: Node) -> float:
    return sum(int(path.read_text().split()[0]) for path in Path(f"/proc/{node.pid}/task").glob("*/schedstat")) / 1e9


def share_of_core(core: Node, calls: Sequence[Call]) -> float:
    """The CPU seconds per second while the node serves these calls, which end afterwards."""
    read_for(1, calls)
    messages = [call.messages for call in calls]
    began = time.monotonic()
    before = cpu_seconds(core)
    read_for(SECONDS / 2, calls)
    share = (cpu_seconds(core) - before) / (time.monotonic() - began)
    assert all(call.messages - earlier > RATE * SECONDS / 2 for call, earlier in zip(calls, messages)), "a call gets no updates"
    for call in calls:
        call.socket.close()
    return share


def sites() -> None:
    names = [f"site{number}" for number in range(MANY)]
    of_clients, of_sites = [], []
    with started_core(site_keys(*names)) as core:
        symbols = create_symbols(core, 10)
        address = core.addresses["grpc"]
        deliveries = MANY * len(symbols) * RATE
        with publishing(core, symbols, RATE):
            alone = share_of_core(core, [])
            for _ in range(RUNS):
                of_clients.append(share_of_core(core, [Subscription(address, symbols) for _ in names]))
                of_sites.append(share_of_core(core, [Uplink(address, symbols, site_secret(name)) for name in names]))
    client_us, site_us = ([(share - alone) / deliveries * 1e6 for share in shares] for shares in (of_clients, of_sites))
    ratio = statistics.median(site_us) / statistics.median(client_us)
    text = f"CPU time of the core for each of {deliveries} deliveries/s: {MANY} sites {shown(site_us, 'µs', 1)}; {MANY} gRPC clients {shown(client_us, 'µs', 1)}"
    report(f"{text}; ratio {ratio:.2f}", "the same, within 10 %", ratio <= 1.1)


# Each part with the seconds after which it fails. Together they have four minutes.
PARTS: dict[str, tuple[Callable[[], None], int]] = {
    "join": (join, 16),
    "delay": (delay, 14),
    "stale": (stale, 28),
    "standby": (standby, 36),
    "recovery": (recovery, 48),
    "bytes": (line_bytes, 22),
    "nats": (nats, 38),
    "sites": (sites, 36),
}


def give_up(seconds: int, *_: object) -> None:
    raise RuntimeError(f"it took more than {seconds} s")


def has_passed(name: str) -> bool:
    part, seconds = PARTS[name]
    signal.signal(signal.SIGALRM, functools.partial(give_up, seconds))
    signal.alarm(seconds)
    try:
        part()
    # No failure may stop the other parts. A node that does not start raises SystemExit with its log.
    except (Exception, SystemExit) as error:  # noqa: BLE001
        print(f"{name} FAILED: {type(error).__name__}: {error}", flush=True)
        return False
    finally:
        signal.alarm(0)
    return True


if unknown := [name for name in CHOSEN if name not in PARTS]:
    sys.exit(f"{unknown[0]} is not a part; the parts are {', '.join(PARTS)}")
passed = [has_passed(name) for name in CHOSEN or PARTS]
sys.exit(0 if all(passed) else 1)
