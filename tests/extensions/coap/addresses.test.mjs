// An address that has proved nothing gets at most three times the bytes that it has sent.
import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { after, before, describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { ECHO, OBSERVE, Udp, block, clientHello, encode, sendOnce } from "../../support/js/coap-raw.mjs";
import { eventually, metric } from "../../support/js/harness.mjs";
import { coapSockets, nodeFor, openMqtt, publishQuote, reaches, startNode, textOf, tokenOf } from "./gateways.mjs";

const LARGE = textOf(3_000);
const NO_TOKEN = Buffer.alloc(0);

/** Waits for the answers to all that a client has sent, and checks their size. */
async function assertWithinCredit(client, what = "") {
  const { sentBytes } = client;
  await client.ping();
  const resets = client.messages.all.filter(({ reset }) => reset).length;
  assert.ok(client.receivedBytes - 4 * resets <= 3 * sentBytes, `${what} sent ${sentBytes} bytes and got ${client.receivedBytes}`);
}

// The handshake waits beside the other tests. A unit test follows it to its timeout, in virtual time.
describe("addresses", { concurrency: 2 }, () => {
  test("a ClientHello gets at most three times its bytes although the node repeats its answer", async (t) => {
    const node = await nodeFor(t);
    const hello = clientHello();
    const { answers } = sendOnce(t, node.coaps, hello);
    await reaches(node, "tickwire_coap_dtls_handshakes", 1);
    // Without the limit, the fourth answer would exceed it within 9 s.
    await sleep(10_000);
    const HELLO_VERIFY_REQUEST = 3;
    assert.deepEqual([...new Set(answers.map((answer) => answer[13]))], [HELLO_VERIFY_REQUEST]);
    assert.ok(Buffer.concat(answers).length <= 3 * hello.length, `sent ${hello.length} bytes and got ${Buffer.concat(answers).length}`);
  });

  describe("over UDP", { concurrency: 1 }, () => {
    let node;
    let peer;
    before(async () => {
      node = await startNode({ "coap.ack_timeout": "50ms" });
      peer = await openMqtt(node, "peer");
      await peer.publish({ topic: "public/a", payload: LARGE, qos: 1, retain: true });
      await publishQuote(node, "EURUSD", "1");
    });
    after(async () => {
      await peer?.close();
      await node?.stop();
    });

    const openSilent = async (t) => Object.assign(await Udp.open(t, node.coap), { isSilent: true });

    test("the answers to reads and errors are small, also when a request is repeated", async (t) => {
      const requests = [
        ["GET", "/ps/public/a"],
        ["GET", "/ps/public/a", { options: { Block2: block(1, false) } }],
        ["GET", "/ps/public/a", { confirmable: false }],
        ["GET", "/ps/ticker/EURUSD"],
        ["GET", "/.well-known/core"],
        ["GET", ""],
        ["GET", "/ps/hall/a"],
        ["GET", "/ps/a?x"],
        ["GET", "/ps/a?t=x"],
        ["GET", "", { options: { "If-Match": "" } }],
        ["GET", "/login"],
        ["POST", "/login", { payload: "x" }],
        ["POST", "/login", { payload: tokenOf("ann") }],
        ["POST", "/login", { options: { Size1: 1 << 30 } }],
      ];
      for (const [method, uri, details] of requests) {
        const client = await openSilent(t);
        const request = encode(method, uri, { token: NO_TOKEN, ...details });
        for (const count of [1, 2]) {
          client.send(request);
          const answer = await client.messages.until((all) => all[count - 1]);
          assert.notEqual(answer.code, "0.00");
        }
        await assertWithinCredit(client, `${method} ${uri}`);
      }
    });

    test("a client without Echo reads a large payload in small blocks", async (t) => {
      const client = await openSilent(t);
      let text = "";
      for (let wanted; text.length < LARGE.length;) {
        const answer = await client.request("GET", "/ps/public/a", "", wanted ? { Block2: wanted } : {});
        assert.equal(answer.code, "2.05");
        text += answer.payload;
        const exponent = answer.number("Block2") & 7;
        wanted = block(text.length / (16 << exponent), false, exponent);
      }
      assert.equal(text, LARGE);
      await assertWithinCredit(client);
    });

    test("Echo gives large blocks to its own address only", async (t) => {
      const [client, other] = [await openSilent(t), await openSilent(t)];
      const offer = await client.request("GET", "/ps/public/a");
      const sizeWith = async (from, echo) => (await from.request("GET", "/ps/public/a", "", { [ECHO]: echo })).payload.length;
      assert.ok(await sizeWith(other, offer.option(ECHO)) <= 64);
      assert.ok(await sizeWith(client, randomBytes(8)) <= 64);
      assert.equal(await sizeWith(client, offer.option(ECHO)), 1_024);
    });

    for (const [what, uri, isLoggedIn] of [
      ["a ticker", "/ps/ticker/EURUSD", false],
      ["a topic", "/ps/public/b", false],
      ["a filter with a large retained message", "/ps/public/#", false],
      ["a topic with a login", "/ps/public/b", true],
    ]) {
      test(`an observer of ${what} that answers nothing gets little, with all repeats`, async (t) => {
        const client = await openSilent(t);
        const query = isLoggedIn ? `?${await (await Udp.open(t, node.coap)).login(tokenOf("silent"))}` : "";
        const repeats = await metric(node, "tickwire_coap_retransmitted_total");
        await client.observe(uri + query);
        const address = `127.0.0.1:${client.socket.address().port}`;
        let bid = 1;
        await eventually(async () => {
          await publishQuote(node, "EURUSD", `1.${bid++}`);
          for (const payload of ["x", LARGE]) await peer.publish({ topic: "public/b", payload, qos: 1 });
          return (await coapSockets(node)).every((row) => row.address !== address);
        }, { what: "the node has given up", within: 30_000 });
        assert.ok(await metric(node, "tickwire_coap_retransmitted_total") >= repeats + 4);
        await assertWithinCredit(client);
      });
    }
  });
});

test("beyond coap.handshakes, an anonymous observer must return an Echo first", async (t) => {
  const node = await nodeFor(t, { "coap.handshakes": 2 });
  const [first, second, third] = await Promise.all([1, 2, 3].map(() => Udp.open(t, node.coap)));
  for (const client of [first, second]) await client.observe("/ps/public/a");
  const refusal = await third.request("GET", "/ps/public/a", "", OBSERVE);
  assert.equal(refusal.code, "4.01");
  const answer = await third.request("GET", "/ps/public/a", "", { ...OBSERVE, [ECHO]: refusal.option(ECHO) });
  assert.equal(answer.code, "2.05");
  assert.notEqual(answer.option("Observe"), undefined);
});
