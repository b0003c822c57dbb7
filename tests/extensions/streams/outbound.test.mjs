// Outbound connections take a private CA and a client certificate from `tls`, and read their credentials again.
import assert from "node:assert/strict";
import { once } from "node:events";
import { copyFileSync, readFileSync, renameSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { createSecureServer } from "node:http2";
import { connect } from "node:net";
import { test } from "node:test";
import { WebSocketServer } from "ws";
import { Daemon, TICKWIRE, eventually, fileWith, startNode, tickwire } from "../../support/js/harness.mjs";
import { launchValkey } from "../../support/js/valkey.mjs";
import { FILES } from "./secrets.mjs";

const SNAPSHOT = JSON.stringify({ n: 1, b: [["1", "1"]], a: [["2", "1"]] });

/** Replaces a file as Kubernetes does. */
function rotate(path, content) {
  writeFileSync(`${path}.new`, content);
  renameSync(`${path}.new`, path);
}

/** A server of a private CA that demands client certificates. `seen` has a line for each request, with its credentials. */
async function startServer(t) {
  const seen = new Set();
  const sockets = new Set();
  const note = (request) => {
    const path = request.url.split("/")[1].split(".")[0];
    seen.add([path, request.socket.getPeerCertificate().subject.CN, request.headers["x-secret"]].join(" ").trim());
  };

  const files = { ca: readFileSync(FILES.ca), cert: readFileSync(FILES.server.cert), key: readFileSync(FILES.server.key) };
  const server = createSecureServer({ ...files, requestCert: true, allowHTTP1: true }, (request, response) => {
    note(request);
    request.resume().on("end", () => response.end(request.url === "/keys" ? '{"keys":[]}' : SNAPSHOT));
  });
  server.on("secureConnection", (socket) => sockets.add(socket));
  const streams = new WebSocketServer({ server }).on("connection", (socket, request) => {
    note(request);
    socket.send(JSON.stringify({ s: "A", n: 2, b: [["1", "2"]], a: [] }));
  });

  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => [server.close(), sockets.forEach((socket) => socket.destroy())]);
  return { seen, streams, address: `127.0.0.1:${server.address().port}` };
}

/** A client certificate whose files `renew` replaces. Its name is "client" at first, and then "server". */
function renewable() {
  const cert = fileWith("client.crt", readFileSync(FILES.client.cert));
  const key = fileWith("client.key", readFileSync(FILES.client.key));
  const renew = () => [copyFileSync(FILES.server.cert, cert), copyFileSync(FILES.server.key, key)];
  return { renew, tls: `tls = { ca = "${FILES.ca}", cert = "${cert}", key = "${key}" }` };
}

function profileOf(address) {
  const headers = 'headers = { x-secret = "{secret.key}" }';
  return fileWith("venue.toml", `url = "wss://${address}/stream"
symbols = ["A"]
${headers}
[[read]]
fields = { symbol = "s", bids = "b", asks = "a", book_seq = "n" }
defaults = { book = "delta" }
[[read]]
request = { url = "https://${address}/snapshot", ${headers} }
fields = { bids = "b", asks = "a", book_seq = "n" }
defaults = { book = "snapshot" }`);
}

test("feeds, sinks, token keys and traces use renewed certificates and secrets without a signal", async (t) => {
  const { seen, streams, address } = await startServer(t);
  const { tls, renew } = renewable();
  const secret = fileWith("secret", "first");
  const headers = fileWith("headers", "x-secret: first");
  const keys = { "auth.jwt": `{ jwks_url = "https://${address}/keys", jwks_refresh = "1s", jwks_cooldown = "0s", ${tls} }` };
  const node = await startNode(t, `[otel]
endpoint = "https://${address}"
sample = 1.0
${tls}
[[feed]]
kind = "websocket"
profile = "${profileOf(address)}"
books = true
secret_files = { key = "${secret}" }
${tls}
[[feed]]
kind = "binance"
url = "wss://${address}/binance/stream"
${tls}
[[sink]]
kind = "http"
what = "latest"
every = "100ms"
url = "https://${address}/sink"
headers_file = "${headers}"
${tls}`, { set: keys });

  const expectAll = (name, text) => {
    const lines = [
      ...["opentelemetry", "keys", "binance"].map((path) => `${path} ${name}`),
      ...["stream", "snapshot", "sink"].map((path) => `${path} ${name} ${text}`),
    ];
    const hasAll = () => node.publish({ symbol: "B", bid: 1 }).then(() => lines.every((line) => seen.has(line)));
    return eventually(hasAll, { within: 30_000, detail: () => [...seen, node.log].join("\n") });
  };
  await expectAll("client", "first");

  renew();
  rotate(secret, "second");
  rotate(headers, "x-secret: second");
  streams.clients.forEach((socket) => socket.terminate());
  await expectAll("server", "second");
});

test("the store takes a new password from the file that a variable names", async (t) => {
  const valkey = await launchValkey();
  t.after(() => valkey.kill());
  const url = fileWith("url", valkey.url);
  const node = await startNode(t, '[store]\nkind = "redis"', { program: { env: { TICKWIRE_STORE__URL_FILE: url } } });
  const database = connect(Number(new URL(valkey.url).port), "127.0.0.1");
  t.after(() => database.destroy());
  const ask = (command) => (database.write(`${command}\r\n`), once(database, "data").then(String));

  rotate(url, valkey.url.replace("//", "//:second@"));
  await ask("CONFIG SET requirepass second");
  await ask("CLIENT KILL TYPE normal");
  await node.publish({ symbol: "ROTATED", bid: 1 });
  await eventually(async () => (await ask("HKEYS {tickwire}:values")).includes("ROTATED"), { detail: () => node.log });
});

test("an edge node shows its certificate", async (t) => {
  const { seen, address } = await startServer(t);
  const key = fileWith("site", "sixteen-bytes-or-more");
  const edge = fileWith("edge.toml", `listen = { http = "127.0.0.1:0", grpc = "127.0.0.1:0", admin = "127.0.0.1:0" }
[edge]\ncore = "https://${address}"\nkey_file = "${key}"\n${renewable().tls}`);
  const node = new Daemon(TICKWIRE, ["serve", "-c", edge], () => true);
  t.after(() => node.kill());
  await node.up();
  await eventually(() => seen.has("tickwire client"), { detail: () => [...seen, node.log].join("\n") });
});

test("commands show their certificate, and a feed with a CA trusts no other", async (t) => {
  const { seen, address } = await startServer(t);
  const identity = ["--tls-cert", FILES.client.cert, "--tls-key", FILES.client.key];
  await tickwire(["cluster", "status", "--admin", `https://${address}`, "--ca", FILES.ca, ...identity]);
  assert.deepEqual([...seen], ["cluster client"]);

  const command = ["feed", "try", profileOf(address), "--count=1", `--secret-file=key=${FILES.password}`, ...identity];
  assert.match((await tickwire([...command, "--ca", FILES.ca])).stderr, /books-2: 1/);
  const other = await tickwire([...command, "--ca", FILES.otherCa], { env: { SSL_CERT_FILE: FILES.ca } });
  assert.match(other.stderr, /UnknownIssuer/);
});

test("requests to this machine pass no proxy", async (t) => {
  const paths = [];
  const server = createServer((request, response) => [paths.push(request.url), response.end('{"keys":[]}')]);
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => server.close().closeAllConnections());
  const url = `http://127.0.0.1:${server.address().port}`;
  // The server is its own proxy. A request to a proxy has the whole URL in place of the path.
  const env = { http_proxy: url, HTTP_PROXY: url, no_proxy: "a.test", NO_PROXY: "a.test" };

  await tickwire(["cluster", "status", "--admin", url], { env });
  await startNode(t, "", { set: { "auth.jwt.jwks_url": `${url}/keys` }, program: { env } });
  await eventually(() => paths.length >= 2);
  assert.deepEqual(paths.slice(0, 2), ["/cluster", "/keys"]);
});

test("a command follows no redirect from https:// to http://", async (t) => {
  const requests = [];
  const clear = createServer((request, response) => {
    requests.push(request.url);
    response.end("{}");
  });
  await once(clear.listen(0, "127.0.0.1"), "listening");
  const location = `http://127.0.0.1:${clear.address().port}/cluster`;

  const files = { cert: readFileSync(FILES.server.cert), key: readFileSync(FILES.server.key) };
  const secure = createSecureServer({ ...files, allowHTTP1: true }, (_, response) => {
    response.writeHead(307, { location }).end();
  });
  await once(secure.listen(0, "127.0.0.1"), "listening");
  t.after(() => [clear.close(), secure.close()]);

  const admin = `https://127.0.0.1:${secure.address().port}`;
  const { stderr } = await tickwire(["cluster", "status", "--admin", admin, "--ca", FILES.ca]);
  assert.deepEqual(requests, []);
  assert.match(stderr, /scheme is not allowed/);
});
