"""Starts a core and the edge node of a site, for `make edge` and `make bench NAME=edge`."""

import contextlib
import json
import secrets
import tempfile
from collections.abc import Iterator

from bench_node import OPERATOR_KEY, Node, started
from slow_line import Line

SECRET = secrets.token_hex(16)


def site_secret(site: str) -> str:
    return f"{site}-{SECRET}"


def site_keys(*sites: str) -> str:
    """The setting of a core that lets these sites read all tickers."""
    keys = (f'{{name="{site}",secret="{site_secret(site)}",scopes=["edge"],allow=["ticker:*"]}}' for site in sites)
    return f"auth.key=[{','.join([OPERATOR_KEY, *keys])}]"


@contextlib.contextmanager
def started_site(program: str, site: str, lines: list[Line], *settings: str) -> Iterator[Node]:
    """Runs an edge node at the end of these lines until the block ends."""
    with tempfile.NamedTemporaryFile("w") as key:
        key.write(site_secret(site))
        key.flush()
        core = json.dumps([f"http://{line.address}" for line in lines])
        with started(program, f"node.id={site}", f"edge.core={core}", f"edge.key_file={key.name}", *settings) as node:
            yield node


def uplinks(site: Node) -> int:
    return int(site.metric("tickwire_edge_uplinks"))
