"""Starts a core with a feed, and a site at the end of a slow line: run_edge.py TICKWIRE FEED. `make edge` calls it."""

import contextlib
import os
import select
import signal
import sys
import termios
import time
import tty
from collections.abc import Iterator

from bench_node import KEY, Node, started
from edge_nodes import site_keys, started_site, uplinks
from slow_line import DELAY_S, Line, opened_line

TICKWIRE, FEED = sys.argv[1:]
SITE = "paris"
POLL_S = 0.2


def ports(http: int) -> list[str]:
    return [f"listen.{name}=127.0.0.1:{http + offset}" for name, offset in [("http", 0), ("grpc", 1), ("admin", 40)]]


@contextlib.contextmanager
def single_keys() -> Iterator[None]:
    """Lets the terminal deliver keys without Enter."""
    if not sys.stdin.isatty():
        yield
        return
    before = termios.tcgetattr(sys.stdin)
    try:
        tty.setcbreak(sys.stdin)
        yield
    finally:
        # The terminal may have been closed.
        with contextlib.suppress(termios.error):
            termios.tcsetattr(sys.stdin, termios.TCSAFLUSH, before)


def introduce(core: Node, site: Node) -> None:
    print(
        f"""
  the core  {core.url("http", "/")}
  the site  {site.url("http", "/")}   at the end of a line with {DELAY_S * 1e3:.0f} ms of delay in each direction
  the link  {TICKWIRE} observe sites --key {KEY}

Open both pages, and cut the line. The site's prices stop, and are marked as stale after 5 s. Its page still loads.
When the link is back, they are live again within a second.

Any key cuts the line or connects it again. Ctrl-C ends everything.
""",
        flush=True,
    )


def toggle(line: Line) -> None:
    if line.is_cut():
        line.mend()
    else:
        line.cut()
    print("the link is down" if line.is_cut() else "the link is back", flush=True)


def follow_keys(line: Line, site: Node) -> None:
    """Also reports when the site notices a change."""
    inputs = [sys.stdin]
    was_linked = True
    changed_at = time.monotonic()
    while True:
        if select.select(inputs, [], [], POLL_S)[0]:
            # One key can have several bytes.
            if os.read(sys.stdin.fileno(), 64):
                toggle(line)
                changed_at = time.monotonic()
            else:
                inputs = []
        is_linked = uplinks(site) > 0
        if is_linked != was_linked:
            state = "has a link again" if is_linked else "has no link, and serves its last values as stale"
            print(f"  after {time.monotonic() - changed_at:.1f} s: the site {state}", flush=True)
        was_linked = is_linked


def main() -> None:
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda *_: sys.exit())
    with contextlib.ExitStack() as running:
        core = running.enter_context(started(TICKWIRE, "node.id=core", *ports(4000), site_keys(SITE), f"feed=[{FEED}]"))
        line = running.enter_context(opened_line(core.addresses["grpc"]))
        site = running.enter_context(started_site(TICKWIRE, SITE, [line], *ports(4200), "auth.key=[]", 'edge.follow=["ticker:*"]'))
        running.enter_context(single_keys())
        introduce(core, site)
        try:
            follow_keys(line, site)
        except OSError as error:
            sys.exit(f"the edge node does not answer: {error}")


main()
