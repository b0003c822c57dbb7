// Bad input is refused, is counted and leaves nothing behind. Uploads, handshakes and logins stay within their limits.
import assert from "node:assert/strict";
import { createHash, randomBytes } from "node:crypto";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { after, before, describe, test } from "node:test";
import { libcoap } from "../../support/js/coap-clients.mjs";
import { REQUEST_TAG, Tcp, Udp, block, clientHello, encode, frameOf, hex, sendOnce } from "../../support/js/coap-raw.mjs";
import { keysOf, secretOf } from "../../support/js/devices.mjs";
import { eventually, metric, run } from "../../support/js/harness.mjs";
import { coapSockets, logged, nodeFor, reaches, refused, startNode, textOf, tokenOf } from "./gateways.mjs";

const MIB = 1 << 20;
const SERVER_HELLO = 2;

function overDtls(t, node, name) {
  const client = libcoap("gnutls", { scheme: "coaps", port: node.coaps, key: { name, secret: secretOf(name) } });
  t.after(() => client.close());
  return client;
}

test("counts the datagrams that the system drops while the node does not read", async (t) => {
  const node = await nodeFor(t);
  const client = await Udp.open(t, node.coap);
  // Together they are larger than the largest buffer. Each one that is read counts as malformed.
  const [count, datagram] = [3_000, Buffer.alloc(8_000)];
  node.process.kill("SIGSTOP");
  for (let sent = 0; sent < count; sent++) await new Promise((resolve) => client.socket.send(datagram, node.coap, "127.0.0.1", resolve));
  node.process.kill("SIGCONT");
  await logged(node, /receive_full/);
  const dropped = await metric(node, "tickwire_coap_dropped_total", { reason: "receive_full" });
  await reaches(node, "tickwire_refused_total", count - dropped, { reason: "coap_malformed" });
  await client.ping();
});

describe("bad input", () => {
  let node;
  before(async () => { node = await startNode({ "mqtt.packet_bytes": "64KiB" }, keysOf("meter")); });
  after(() => node?.stop());

  /** Runs `send`, and waits until the node has counted so many refusals for it. */
  async function counted(reason, count, send) {
    const earlier = await refused(node, reason);
    await send();
    await reaches(node, "tickwire_refused_total", earlier + count, { reason });
  }

  for (const [what, bytes, isReset] of [
    ["a part of a header", "40 01 12", false],
    ["another version", "80 01 1234", false],
    ["a token that is cut off", "48 01 1234 0102", true],
    ["a token with a reserved length", "4f 01 1234 00000000 00000000 00000000 000000", true],
    ["an option that is cut off", "40 01 1234 b5 6c6f", true],
    ["an option with a reserved length", "40 01 1234 bf", true],
    ["a payload marker without a payload", "40 02 1234 ff", true],
    ["an empty message with a token", "41 00 1234 01", true],
    ["a response to no request", "40 45 1234", true],
    ["a bad message that is not confirmable", "50 01 1234 bf", false],
  ]) {
    test(`a datagram with ${what} gets ${isReset ? "a reset" : "no answer"}`, async (t) => {
      const client = await Udp.open(t, node.coap);
      await counted("coap_malformed", 1, () => client.send(hex(bytes)));
      await client.ping();
      const answers = client.messages.all.filter(({ messageId }) => messageId !== client.messages.all.at(-1).messageId);
      assert.deepEqual(answers.map(({ reset, messageId }) => ({ reset, messageId })), isReset ? [{ reset: true, messageId: 0x1234 }] : []);
    });
  }

  test("each beginning of a login, and noise, get small answers without success", async (t) => {
    const client = await Udp.open(t, node.coap);
    const login = encode("POST", "/login?id=tests&expiry=60", { payload: secretOf("meter") });
    for (let length = 1; length < login.length; length++) {
      const noise = createHash("sha512").update(String(length)).digest().subarray(0, length);
      for (const datagram of [login.subarray(0, length), noise, Buffer.concat([hex("40 01"), noise])]) client.send(datagram);
      await client.ping();
    }
    assert.deepEqual(client.messages.all.filter(({ code }) => code.startsWith("2")), []);
    assert.ok(client.receivedBytes <= 3 * client.sentBytes);
  });

  test("an oversized datagram, upload or login gets 4.13", async (t) => {
    const client = await Udp.open(t, node.coap);
    const token = await client.login(secretOf("meter"));
    const post = async (uri, payload, options) => assert.equal((await client.request("POST", uri, payload, options)).code, "4.13");
    await counted("coap_too_large", 4, async () => {
      await post(`/ps/device/meter/out?${token}`, textOf(60_000));
      await post(`/ps/device/meter/out?${token}`, textOf(1_024), { Block1: block(0, true), Size1: 64 * 1_024 + 1 });
      await post(`/ps/device/meter/out?${token}`, textOf(1_024), { Block1: block(64, true) });
      await post("/login", textOf(1_024), { Block1: block(16, true) });
    });
    assert.equal((await client.request("DELETE", `/login?${token}`)).code, "2.02");
  });

  for (const [what, bytes, reason] of [
    ["an option that is cut off", "30 01 b5 6c6f", "coap_malformed"],
    ["a token with a reserved length", "09 01 000000000000000000", "coap_malformed"],
    ["a signal with an unknown critical option", "10 e1 10", "coap_malformed"],
    ["a length of 4 GiB", "f0 ffffffff 02", "coap_too_large"],
  ]) {
    test(`a frame with ${what} ends the connection with its cause`, async (t) => {
      const client = await Tcp.open(t, node.coap);
      await counted(reason, 1, () => client.socket.write(hex(bytes)));
      await client.closed;
      const { code, payload } = client.messages.all.at(-1);
      assert.deepEqual([code, payload.split(":")[0]], ["7.05", reason]);
    });
  }

  test("a login whose frame is cut off gets no answer", async (t) => {
    const client = await Tcp.open(t, node.coap);
    client.socket.end(frameOf(encode("POST", "/login", { payload: secretOf("meter") })).subarray(0, -1));
    await client.closed;
    assert.deepEqual(client.messages.all.map(({ code }) => code), ["7.01"]);
  });

  test("the DTLS port counts plain requests, oversized datagrams and hellos that are cut off", async (t) => {
    for (const [reason, datagram] of [
      ["coap_malformed", encode("GET", "/.well-known/core")],
      ["coap_malformed", Buffer.alloc(60_000, 23)],
      ["coap_malformed", clientHello().subarray(0, 30)],
      ["coap_handshake", clientHello().subarray(0, -5)],
    ]) await counted(reason, 1, () => sendOnce(t, node.coaps, datagram));
  });

  test("a pre-shared key with an unknown name is counted and logged", async (t) => {
    const earlier = await refused(node, "coap_handshake");
    const client = overDtls(t, node, "stranger");
    await eventually(async () => {
      // The log has one line a second for each code.
      client.close();
      client.spawn("coap-client-gnutls", ["-u", "stranger", "-k", secretOf("stranger"), `coaps://127.0.0.1:${node.coaps}/.well-known/core`]);
      await eventually(async () => await refused(node, "coap_handshake") > earlier, { what: "a refused handshake" });
      return node.log.includes("stranger");
    }, { what: "the name in the log" });
  });

  test("all this has left nothing behind", async () => {
    assert.deepEqual(await coapSockets(node), []);
    assert.equal(await metric(node, "tickwire_coap_published_total"), 0);
    assert.doesNotMatch(node.log, /panic/);
    // The node sets its gauges once a second. They are new when they show this observer.
    const marker = libcoap("notls", { scheme: "coap", port: node.coap });
    await marker.observe("/ps/public/marker").finally(() => marker.close());
    await reaches(node, "tickwire_coap_observations", 1);
    const gauges = ["clients", "pending_requests", "transfer_bytes", "dtls_connections"];
    assert.deepEqual(await Promise.all(gauges.map((name) => metric(node, `tickwire_coap_${name}`))), [1, 0, 0, 0]);
  });
});

test("a token from DTLS is valid on a new DTLS connection, and refused on the plain port", async (t) => {
  const node = await nodeFor(t, {}, keysOf("meter"));
  const secure = overDtls(t, node, "meter");
  const { code, payload: token } = await secure.request("POST", "/login?id=tests", tokenOf("ann"));
  assert.equal(code, "2.01");
  const uri = `/ps/device/ann/out?t=${token}`;
  for (const plain of [await Udp.open(t, node.coap), await Tcp.open(t, node.coap)]) {
    const answer = await plain.request("POST", uri, "21.5");
    assert.equal(answer.code, "4.01");
    assert.match(answer.payload, /issued over DTLS or TLS/);
  }
  assert.equal((await secure.request("POST", uri, "21.5")).code, "2.04");
});

test("logins above the rate of their address get 4.29 with Max-Age", async (t) => {
  const node = await nodeFor(t, { "limits.accepts_per_second_per_address": 2 });
  const client = await Udp.open(t, node.coap);
  const answers = await Promise.all(Array.from({ length: 100 }, () => client.request("POST", "/login", tokenOf("ann"))));
  assert.deepEqual(new Set(answers.map((answer) => `${answer.code} ${answer.number("Max-Age")}`)), new Set(["2.01 undefined", "4.29 1"]));
});

describe("a node with a cap on its memory", () => {
  /** The allocator takes memory from the system in steps of 64 MiB. */
  const ROOM_BYTES = 160 * MIB;
  const HANDSHAKES = 16;
  const SESSIONS = 100;
  let node;
  before(async () => {
    const limits = { "coap.transfer_bytes": "1MiB", "coap.handshakes": HANDSHAKES, "coap.dtls_connections": 2, "mqtt.sessions": SESSIONS };
    // By default the allocator reserves 1 GiB at the start, which the cap would count as used.
    process.env.MIMALLOC_ARENA_RESERVE = "32MiB";
    node = await startNode(limits, keysOf("meter", "second", "third"));
    const { pid } = node.process;
    const used = 1_024 * Number(readFileSync(`/proc/${pid}/status`, "utf8").match(/VmData:\s*(\d+)/)[1]);
    await run("prlimit", ["--pid", pid, `--data=${used + ROOM_BYTES}`]);
  });
  after(() => node?.stop());

  const dropped = () => metric(node, "tickwire_coap_dropped_total", { reason: "transfers_full" });

  test("begins uploads of twice its room, drops the oldest, and finishes the newest", async (t) => {
    const client = await Tcp.open(t, node.coap);
    assert.equal((await client.request("POST", "/login", secretOf("meter"))).code, "2.01");
    // Over TCP, the exponent 7 allows any multiple of 1,024 bytes in a block.
    const part = Buffer.alloc(MIB / 2, "x");
    const uri = "/ps/device/meter/out";
    const send = async (tag, payload, value) => (await client.request("POST", uri, payload, { Block1: value, [REQUEST_TAG]: tag })).code;
    const count = 2 * ROOM_BYTES / part.length;
    for (let tag = 1; tag <= count; tag++) assert.equal(await send(tag, part, block(0, true, 7)), "2.31");
    assert.equal(await dropped(), count - 1);
    assert.equal(await send(1, "end", block(512, false, 7)), "4.08");
    assert.equal(await send(count, "end", block(512, false, 7)), "2.04");
  });

  test("lets no logins in blocks replace the upload of a device", async (t) => {
    const [device, stranger] = [await Udp.open(t, node.coap), await Udp.open(t, node.coap)];
    const uri = `/ps/device/meter/out?${await device.login(secretOf("meter"))}`;
    const part = textOf(1_024);
    assert.equal((await device.request("POST", uri, part, { Block1: block(0, true) })).code, "2.31");
    const earlier = await dropped();
    const send = async (tag, payload, value) => (await stranger.request("POST", "/login", payload, { Block1: value, [REQUEST_TAG]: tag })).code;
    for (let tag = 1; tag <= 1_200; tag++) assert.equal(await send(tag, part, block(0, true)), "2.31");
    assert.ok(await dropped() - earlier >= 1_200 - MIB / 16 / part.length);
    assert.equal(await send(1, "end", block(1, false)), "4.08");
    assert.equal((await device.request("POST", uri, "end", { Block1: block(1, false) })).code, "2.04");
  });

  test("keeps the newest handshakes, and a real client gets through", async (t) => {
    for (let count = 0; count < 500; count++) {
      const random = randomBytes(32);
      const { socket, answers } = sendOnce(t, node.coaps, clientHello({ random }));
      const [verifyRequest] = await once(socket, "message");
      socket.send(clientHello({ random, cookie: verifyRequest.subarray(28) }), node.coaps, "127.0.0.1");
      while (!answers.some((answer) => answer[13] === SERVER_HELLO)) await once(socket, "message");
    }
    await reaches(node, "tickwire_coap_dtls_handshakes", HANDSHAKES);
    await reaches(node, "tickwire_refused_total", 500 - HANDSHAKES, { reason: "coap_busy" });
    await logged(node, /see coap\.handshakes/);
    const client = overDtls(t, node, "meter");
    assert.equal((await client.request("POST", "/ps/device/meter/out", "21.5")).code, "2.04");
    // It closes its connection when it exits, which the next test needs.
    await eventually(() => client.children[0].exitCode === 0, { what: "the end of the client" });
  });

  test("closes a DTLS connection beyond coap.dtls_connections", async (t) => {
    for (const name of ["meter", "second"]) await overDtls(t, node, name).observe(`/ps/device/${name}/in`);
    const published = await metric(node, "tickwire_coap_published_total");
    const earlier = await refused(node, "coap_busy");
    const third = ["-u", "third", "-k", secretOf("third"), "-m", "post", "-e", "21.5", `coaps://127.0.0.1:${node.coaps}/ps/device/third/out`];
    overDtls(t, node, "third").spawn("coap-client-gnutls", third);
    await eventually(async () => await refused(node, "coap_busy") > earlier, { what: "a refused connection" });
    await reaches(node, "tickwire_coap_dtls_connections", 2);
    assert.equal(await metric(node, "tickwire_coap_published_total"), published);
  });

  test("answers logins beyond mqtt.sessions with 5.03, and serves those that it has", async (t) => {
    const client = await Udp.open(t, node.coap);
    const token = await client.login(secretOf("meter"));
    const answers = [];
    for (let count = 0; count < 10 * SESSIONS; count++) answers.push(await client.request("POST", "/login", secretOf("meter")));
    const accepted = answers.filter(({ code }) => code === "2.01").length;
    assert.ok(accepted > SESSIONS - 10 && accepted < SESSIONS, `${accepted} logins`);
    assert.ok(answers.slice(accepted).every((answer) => answer.code === "5.03" && answer.number("Max-Age") > 0));
    assert.equal((await client.request("POST", `/ps/device/meter/out?${token}`, "21.5")).code, "2.04");
  });

  test("drains without an error after all this", async () => {
    assert.equal(await node.down(), 0, node.log);
  });
});
