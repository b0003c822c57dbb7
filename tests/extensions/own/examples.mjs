// Starts the programs of examples/elixir as clusters, and a load balancer for them.
import { once } from "node:events";
import { connect as connectTcp, createServer } from "node:net";
import { dirname, join } from "node:path";
import { TICKWIRE, startNodes } from "../../support/js/harness.mjs";

const EXAMPLE_BIN = process.env.TICKWIRE_EXAMPLE_BIN ?? join(dirname(TICKWIRE), "example");

/** Starts three nodes of the example with this name as one cluster, like `startNodes`. */
export function startExample(t, example, settings = "", options = {}) {
  return startNodes(t, 3, settings, { ...options, program: { path: EXAMPLE_BIN, env: { ...process.env, EXAMPLE: example } } });
}

/** Starts a load balancer that gives each connection to the first of the nodes that still runs. Clients use it like a node. */
export async function startBalancer(t, nodes) {
  const server = createServer((client) => {
    const node = nodes.find(({ process }) => process.exitCode === null && process.signalCode === null) ?? nodes[0];
    const upstream = connectTcp(node.http, "127.0.0.1");
    client.on("error", () => upstream.destroy()).pipe(upstream);
    upstream.on("error", () => client.destroy()).pipe(client);
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => server.close());
  const host = `127.0.0.1:${server.address().port}`;
  return { url: (path = "/") => `http://${host}${path}`, socket: () => `ws://${host}/socket` };
}
