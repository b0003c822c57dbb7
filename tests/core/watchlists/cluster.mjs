// Three nodes with TLS, tokens and a store, behind a load balancer that the test steers.
import { once } from "node:events";
import { request } from "node:https";
import { connect, createServer } from "node:net";
import { json } from "node:stream/consumers";
import { certificate } from "../../support/js/certificate.mjs";
import { PUBLISH_KEY, fileWith, startNodes, tokenOf } from "../../support/js/harness.mjs";
import { Hop } from "../../support/js/hop.mjs";

/** Starts a TCP server that passes each new connection to the port that `choosePort` returns. */
export async function startBalancer(choosePort) {
  const balancer = createServer((caller) => {
    const callee = connect(choosePort(), "127.0.0.1");
    for (const [from, to] of [[caller, callee], [callee, caller]]) from.on("error", () => to.destroy()).pipe(to);
  });
  await once(balancer.listen(0, "127.0.0.1").unref(), "listening");
  return balancer;
}

/** New connections to `url` pass `line` and go to the node `entrance`. `options` are those of `startNodes`. */
export async function startCluster(t, options) {
  const texts = certificate("127.0.0.1");
  const [cert, key, ca] = Object.entries(texts).map(([name, text]) => fileWith(name, text));
  const identity = `cert = "${cert}"\nkey = "${key}"`;
  const nodes = await startNodes(t, 3, (data) => `
[listen.tls]
${identity}
[cluster.tls]
${identity}
ca = "${ca}"
[auth.anonymous]
read = false
[store]
kind = "embedded"
path = "${data}"
[market]
stale_after = "10m"`, options);
  const cluster = { nodes, entrance: nodes[0], line: new Hop(), caFile: ca, ca: Object.values(texts)[2] };
  const balancer = await startBalancer(() => cluster.entrance.http);
  cluster.url = `https://127.0.0.1:${await cluster.line.relay(t, balancer.address().port)}`;
  cluster.call = async (path, records) => {
    const headers = { authorization: `Bearer ${records ? PUBLISH_KEY : tokenOf("auditor")}`, "content-type": "application/json" };
    const sent = request({ host: "127.0.0.1", port: cluster.entrance.http, path, method: records ? "POST" : "GET", headers, ca: cluster.ca });
    const [response] = await once(sent.on("error", () => {}).end(JSON.stringify(records)), "response");
    return json(response);
  };
  return cluster;
}
