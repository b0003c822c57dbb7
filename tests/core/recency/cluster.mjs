// Three nodes with TLS, tokens and a store, whose links pass through a hop.
import { createSocket } from "node:dgram";
import { certificate } from "../../support/js/certificate.mjs";
import { fileWith, formCluster, freePorts, startNode } from "../../support/js/harness.mjs";

/** Gossip uses the same address as the links. It is never delayed, so the nodes cannot rely on it to notice a fault. */
function relayGossip(t, { port, target }) {
  const socket = createSocket("udp4").bind(port, "127.0.0.1");
  const senders = new Map();
  socket.on("message", (datagram, from) => {
    if (!senders.has(from.port)) senders.set(from.port, createSocket("udp4", (response) => socket.send(response, from.port, "127.0.0.1")).bind(0, "127.0.0.1"));
    senders.get(from.port).send(datagram, target, "127.0.0.1");
  });
  t.after(() => [socket, ...senders.values()].forEach((each) => each.close()));
}

/** Returns the nodes, and the file of their certificate authority. */
export async function startCluster(t, hop, feed) {
  const [cert, key, ca] = Object.entries(certificate("127.0.0.1")).map(([name, text]) => fileWith(name, text));
  const settings = (data) => `
[listen.tls]
cert = "${cert}"
key = "${key}"
[cluster.tls]
cert = "${cert}"
key = "${key}"
ca = "${ca}"
[auth.anonymous]
read = false
[store]
kind = "embedded"
path = "${data}"
[market]
stale_after = "5s"
${feed}`;
  const targets = await freePorts(3);
  const seeds = [];
  for (const target of targets) {
    const port = await hop.relay(t, target, { bothWays: true });
    relayGossip(t, { port, target });
    seeds.push(`127.0.0.1:${port}`);
  }
  const start = (target, index) => startNode(t, settings, { name: `n${index + 1}`, mesh: `127.0.0.1:${target}`, seeds, set: { "cluster.advertise": seeds[index] } });
  const nodes = await Promise.all(targets.map(start));
  await formCluster(nodes);
  return { nodes, ca };
}
