// WebSocket clients trust the authorities of the system.
import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync, writeFileSync } from "node:fs";
import { createServer } from "node:https";
import { test } from "node:test";
import { WebSocketServer } from "ws";
import { Daemon, TICKWIRE, eventually, startNode } from "../../support/js/harness.mjs";
import { FILES } from "./secrets.mjs";

process.env.SSL_CERT_FILE = FILES.ca;
const server = createServer({ cert: readFileSync(FILES.server.cert), key: readFileSync(FILES.server.key) }).listen(0, "127.0.0.1");
await once(server, "listening");
const origin = `wss://127.0.0.1:${server.address().port}`;
const paths = [];
new WebSocketServer({ server }).on("connection", (_, request) => paths.push(request.url));

test("the Binance feed uses SSL_CERT_FILE, and logs only the host of its address", async (t) => {
  const node = await startNode(t, `[[feed]]\nkind = "binance"\nurl = "${origin}/s3cret/stream?key=s3cret"`);
  await eventually(() => node.log.includes("feed connected"), { detail: () => node.log });
  assert.ok(node.log.includes(origin));
  writeFileSync(node.config, readFileSync(node.config, "utf8").replace("key=", "token="));
  node.process.kill("SIGHUP");
  await eventually(() => node.log.includes("feed[0].url"));
  assert.doesNotMatch(node.log, /s3cret/);
});

test("watch uses SSL_CERT_FILE", async (t) => {
  const watch = new Daemon(TICKWIRE, ["watch", "A", "--url", `${origin}/socket`], () => true);
  t.after(() => watch.kill());
  await watch.up();
  await eventually(() => paths.some((path) => path.startsWith("/socket")), { what: "a connection", detail: () => watch.log });
});
