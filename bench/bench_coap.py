"""Measures the CoAP gateway, and prints its figures beside their goals: bench_coap.py TICKWIRE. bench/README.md explains the method.

RATE=50000 messages a second, CLIENTS=100000 and SECONDS_EACH=8 set the load. ONLY=messages, idle or commands selects one part. With PIN=0, the node,
the loop and the bench share all cores.
"""

import contextlib
import json
import os
import secrets
import socket
import subprocess
import sys
import time

from bench_node import ENVIRONMENT, KEY, Node, request, started

TICKWIRE = sys.argv[1]
RATE = int(os.environ.get("RATE", "50000"))
CLIENTS = int(os.environ.get("CLIENTS", "100000"))
SECONDS = os.environ.get("SECONDS_EACH", "8")
TIMES = ["--for", f"{SECONDS}s", "--warm-up", "2s"]
CORES = sorted(os.sched_getaffinity(0))
IS_PINNED = os.environ.get("PIN") != "0" and len(CORES) > 1
SECRET = {"TICKWIRE_AUTH__JWT__HS256_SECRET": secrets.token_hex(32)}
SETTINGS = ["listen.coap=127.0.0.1:0", f'auth.key=[{{name="bench",secret="{KEY}",scopes=["devices"]}}]']
LINK_SECONDS = 15


def coap_node(*settings: str) -> contextlib.AbstractContextManager[Node]:
    return started(TICKWIRE, *SETTINGS, *settings, **SECRET)


def bench(node: Node, *arguments: str) -> tuple[dict, bool]:
    """The report of a scenario with its clients at this node, and whether it passed its checks."""
    command = [TICKWIRE, "bench", "coap", *arguments, "--json", "--coap", node.addresses["coap"], "--pid", str(node.pid)]
    done = subprocess.run(command, env={**ENVIRONMENT, **SECRET}, stdout=subprocess.PIPE, check=False)
    if not done.stdout:
        sys.exit(f"the scenario {arguments[0]} has failed")
    return json.loads(done.stdout), done.returncode == 0


def row(figure: str, measured: str, goal: str = "") -> None:
    print(f"| {figure} | {measured} | {goal} |", flush=True)


def decimal(value: float | None, unit: str) -> str:
    return "not measured" if value is None else f"{value:.2f} {unit}"


def counts(forwarded: dict) -> str:
    names = ("sent", "received", "lost", "repeated", "disordered", "failed")
    failure = f" ({forwarded['failure']})" if "failure" in forwarded else ""
    return f"{forwarded['per_second']:,.0f}/s; " + ", ".join(f"{forwarded[name]:,} {name}" for name in names) + failure


def messages() -> bool:
    with contextlib.ExitStack() as running:
        # The node inherits the cores of this program.
        os.sched_setaffinity(0, CORES[:1] if IS_PINNED else CORES)
        node = running.enter_context(coap_node())
        os.sched_setaffinity(0, CORES)
        cores = ["--server-cpu", str(CORES[0]), "--cpu", str(CORES[-1])] if IS_PINNED else []
        report, is_clean = bench(node, "messages", "--rate", str(RATE), *TIMES, *cores)
    ours, loop = report["node"], report["bare_loop"]
    row(f"messages through one node, at {RATE:,}/s", counts(ours), "50,000/s")
    row("the same through a bare loop", counts(loop))
    row("the bench was late by, p99", f"node {ours['lateness']['p99_us'] / 1e3:.1f} ms, loop {loop['lateness']['p99_us'] / 1e3:.1f} ms")
    both = f"node {decimal(ours['cpu_us_per_message'], 'µs')}, loop {decimal(loop['cpu_us_per_message'], 'µs')}"
    row("CPU time for a message", f"{decimal(report['cpu_ratio'], 'times')}: {both}", "at most 1.5 times")
    return is_clean


def idle() -> bool:
    with coap_node() as node:
        report, is_clean = bench(node, "idle", "--clients", str(CLIENTS))
    goal = "1,024 bytes with 100,000"
    row(f"memory for each of {report['clients']:,} clients, logged in", f"{report['bytes_per_login']:,} bytes", goal)
    row("the same, observing their commands", f"{report['bytes_per_observer']:,} bytes", goal)
    return is_clean


def wait_for_links(nodes: list[Node]) -> None:
    end = time.monotonic() + LINK_SECONDS
    for node in nodes:
        while [member["state"] for member in json.loads(request(node.url("admin", "/cluster")))["members"]] != ["ready"] * len(nodes):
            if time.monotonic() > end:
                sys.exit("the nodes have not formed a cluster")
            time.sleep(0.1)


def commands() -> bool:
    with contextlib.ExitStack() as held:
        meshes = [f"127.0.0.1:{held.enter_context(socket.create_server(('127.0.0.1', 0))).getsockname()[1]}" for _ in range(3)]
    with contextlib.ExitStack() as running:
        nodes = []
        for index, mesh in enumerate(meshes):
            # A node would wait for seeds that start after it.
            cluster = ["cluster.discovery=static", f"cluster.seeds={','.join(meshes[: index + 1])}"]
            nodes.append(running.enter_context(coap_node(f"node.id=n{index}", f"listen.mesh={mesh}", *cluster)))
        wait_for_links(nodes)
        report, is_clean = bench(nodes[1], "commands", "--url", nodes[0].url("http"), *TIMES)
    acknowledged, answered = (f"p50 {report[it]['p50_us'] / 1e3:.2f} ms, p99 {report[it]['p99_us'] / 1e3:.2f} ms" for it in ("acknowledged", "answered"))
    row("a command to a device at another of three nodes, until its ACK is sent", acknowledged, "p50 1 ms")
    row("the same, until the sender has the answer `delivered`", f"{answered}; {report['sent']:,} sent, {report['received']:,} received")
    return is_clean


row("figure", "measured", "goal")
row("---", "---", "---")
results = [part() for part in (messages, idle, commands) if os.environ.get("ONLY", "") in part.__name__]
if not all(results):
    sys.exit("a check has failed: see the counts")
