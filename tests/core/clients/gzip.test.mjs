// The compression of HTTP responses, as it appears on the wire.
import assert from "node:assert/strict";
import { once } from "node:events";
import { request } from "node:http";
import { connect } from "node:http2";
import { buffer } from "node:stream/consumers";
import { after, before, describe, test } from "node:test";
import { gunzipSync } from "node:zlib";
import { PUBLISH_KEY, Server, eventually, tokenOf } from "../../support/js/harness.mjs";

const GZIP = { "accept-encoding": "gzip" };
const SYMBOLS = 1_000;

/** Returns as soon as the headers have arrived. @param {string} url @param {Record<string, string>} headers */
async function open(url, headers, method = "GET") {
  const [response] = await once(request(url, { method, headers: { authorization: `Bearer ${tokenOf("ann")}`, ...headers } }).end(), "response");
  return response;
}

/** @param {string} url @param {Record<string, string>} headers */
async function read(url, headers, method = "GET") {
  const response = await open(url, headers, method);
  return { status: response.statusCode, headers: response.headers, coding: response.headers["content-encoding"], body: await buffer(response) };
}

describe("gzip for HTTP responses", () => {
  let server;
  const admin = (path) => `http://127.0.0.1:${server.admin}${path}`;
  before(async () => {
    server = await Server.start('[[socket]]\npath = "/socket"\nlongpoll = true\n');
    await server.publish(...Array.from({ length: SYMBOLS }, (_, index) => ({ symbol: `S${index}`, bid: `${index + 1}.25` })));
  });
  after(() => server?.stop());

  test("both ports send the same content in less than half the bytes", async () => {
    const [script] = String((await read(server.url("/"), {})).body).match(/\/assets\/[^"]+\.js/);
    for (const url of [server.url("/"), server.url(script), server.url("/v1/openapi.json"), server.url("//v1/openapi.json"), admin("/")]) {
      const plain = await read(url, {});
      const compressed = await read(url, GZIP);
      assert.deepEqual([plain.coding, compressed.coding], [undefined, "gzip"], url);
      assert.ok(gunzipSync(compressed.body).equals(plain.body), url);
      assert.ok(compressed.body.length < plain.body.length / 2, url);
      for (const { headers } of [plain, compressed]) assert.match(headers.vary, /accept-encoding/, url);
    }
    assert.match(String(gunzipSync((await read(admin("/metrics"), GZIP)).body)), /^tickwire_ready 1$/m);
  });

  test("a streamed list is complete, also over HTTP/2", async (t) => {
    const path = `/v1/quotes?limit=${SYMBOLS}`;
    const { headers, body } = await read(server.url(path), GZIP);
    assert.equal(headers.vary, "origin, accept-encoding");
    const session = connect(server.url());
    t.after(() => session.destroy());
    const overHttp2 = await buffer(session.request({ ":path": path, authorization: `Bearer ${tokenOf("ann")}`, ...GZIP }));
    for (const bytes of [body, overHttp2]) assert.equal(JSON.parse(gunzipSync(bytes)).quotes.length, SYMBOLS);
  });

  test("the weights in Accept-Encoding decide", async () => {
    const coding = async (accepted) => (await read(server.url("/"), { "accept-encoding": accepted })).coding;
    for (const accepted of ["br, GZip", "*", "gzip ; Q=0.001", "*;q=0, gzip", "identity;q=0.5, gzip;q=0.5"]) assert.equal(await coding(accepted), "gzip", accepted);
    for (const accepted of ["", "br", "gzipped", "gzip;q=0", "*, gzip;q=0.000", "*;q=0", "gzip;q=0.5, identity", "gzip;q=x"]) assert.equal(await coding(accepted), undefined, accepted);
  });

  test("a compressed file has a weak ETag, which a 304 repeats", async () => {
    const { etag, vary } = (await read(server.url("/"), GZIP)).headers;
    assert.equal(etag, `W/${(await read(server.url("/"), {})).headers.etag}`);
    const { status, headers, coding } = await read(server.url("/"), { ...GZIP, "if-none-match": etag });
    assert.deepEqual([status, headers.etag, headers.vary, coding], [304, etag, vary, undefined]);
  });

  test("HEAD has the headers of GET, and a range gets the whole response", async () => {
    for (const url of [server.url("/v1/openapi.json"), server.url("//v1/openapi.json"), admin("/")]) {
      const head = await read(url, GZIP, "HEAD");
      assert.deepEqual([head.coding, head.headers["content-length"]], ["gzip", undefined], url);
      const ranged = await read(url, { ...GZIP, range: "bytes=0-9" });
      assert.equal(ranged.status, 200);
      assert.ok(gunzipSync(ranged.body).equals((await read(url, {})).body), url);
    }
  });

  test("short responses stay uncompressed", async () => {
    for (const url of [server.url("/udf/time"), server.url("/absent"), admin("/readyz")]) assert.equal((await read(url, GZIP)).coding, undefined, url);
  });

  test("live streams stay uncompressed, and hold nothing back", async (t) => {
    let bid = 7_000;
    for (const url of [server.url("/v1/stream?topics=ticker:S1"), server.url("/v1/watchlist?symbols=S1&fields=bid"), admin("/observe/messages?topic=ticker:S1")]) {
      const stream = await open(url, { ...GZIP, authorization: `Bearer ${PUBLISH_KEY}` });
      t.after(() => stream.destroy());
      let text = "";
      stream.on("data", (data) => (text += data));
      await server.publish({ symbol: "S1", bid: `${++bid}.5` });
      await eventually(() => text.includes(`${bid}.5`), { what: url });
      assert.equal(stream.headers["content-encoding"], undefined);
    }
  });

  test("a long poll stays uncompressed, because it contains the session token", async () => {
    const { token } = await (await fetch(server.url("/socket/longpoll?vsn=2.0.0"))).json();
    const url = server.url(`/socket/longpoll?vsn=2.0.0&token=${encodeURIComponent(token)}`);
    const body = Array.from({ length: 30 }, (_, ref) => JSON.stringify([null, `${ref}`, "phoenix", "heartbeat", {}])).join("\n");
    const poll = await eventually(async () => {
      await (await fetch(url, { method: "POST", headers: { "content-type": "application/x-ndjson" }, body })).text();
      const response = await fetch(url, { headers: GZIP });
      return (await response.text()).length > 1_024 && response;
    }, { what: "a long response" });
    assert.equal(poll.headers.get("content-encoding"), null);
  });

  test("another site cannot measure compressed responses with the user's credentials", async () => {
    const coding = async (site, headers) => (await read(server.url("/v1/openapi.json"), { ...GZIP, "sec-fetch-site": site, ...headers })).coding;
    for (const stored of [{ cookie: "session=1" }, { authorization: "Basic YTpi" }]) {
      assert.deepEqual([await coding("cross-site", stored), await coding("same-origin", stored)], [undefined, "gzip"]);
    }
    assert.equal(await coding("cross-site", {}), "gzip");
  });
});
