// Over a bad network, no confirmed message is lost, and none is published twice.
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { HAS_MORE, REQUEST_TAG, Udp, block } from "../../support/js/coap-raw.mjs";
import { keysOf, secretOf } from "../../support/js/devices.mjs";
import { eventually, metric } from "../../support/js/harness.mjs";
import { californium } from "./drivers.mjs";
import { openMqtt, startNode, textOf, tokenOf } from "./gateways.mjs";
import { Relay } from "./relay.mjs";

const SEEDS = [1, 2, 3];
const NUMBERS = Array.from({ length: 40 }, (_, number) => String(number));

let node;
let peer;
before(async () => {
  node = await startNode({ "coap.ack_timeout": "50ms" }, keysOf("over-udp", "over-dtls"));
  peer = await openMqtt(node, "peer", ["device/+/out"]);
});
after(async () => {
  await peer?.close();
  await node?.stop();
});

async function behindRelay(t, name, seed) {
  const relay = await Relay.start(t, node.coap, seed);
  const device = Object.assign(await Udp.open(t, relay.port), { repeatMs: 20 });
  // A late repeat of a login with the same id would be a new login if it came from a new port.
  const direct = await Udp.open(t, node.coap);
  return { relay, device, token: await direct.login(tokenOf(name)) };
}

function assertAllFaults(relay) {
  assert.ok(Object.values(relay.counts).every((count) => count > 0), JSON.stringify(relay.counts));
}

/** All payloads that were published on a topic. */
async function published(topic) {
  await peer.publish({ topic, payload: "end", qos: 1 });
  await eventually(() => peer.on(topic).some(({ payload }) => payload === "end"), { what: `the end of ${topic}` });
  return peer.on(topic).map(({ payload }) => payload).filter((payload) => payload !== "end");
}

for (const seed of SEEDS) {
  test(`each confirmed message is published once, also if the port changes before its ACK (seed ${seed})`, async (t) => {
    const topic = `device/sender-${seed}/out`;
    const { relay, device, token } = await behindRelay(t, `sender-${seed}`, seed);
    const repeated = await metric(node, "tickwire_coap_repeated_total");
    for (const [index, number] of NUMBERS.entries()) {
      if (index % 5 === 4) relay.changePortAtNextAnswer();
      assert.equal((await device.request("POST", `/ps/${topic}?${token}`, number)).code, "2.04");
    }
    assert.deepEqual(await published(topic), NUMBERS);
    assertAllFaults(relay);
    assert.ok(await metric(node, "tickwire_coap_repeated_total") > repeated);
  });

  test(`an upload in blocks is published whole and once (seed ${seed})`, async (t) => {
    const topic = `device/uploader-${seed}/out`;
    const { relay, device, token } = await behindRelay(t, `uploader-${seed}`, seed);
    const text = textOf(30 * 1_024);
    for (let number = 0; number < 30; number++) {
      if (number % 10 === 9) relay.changePortAtNextAnswer();
      const options = { Block1: block(number, number < 29), [REQUEST_TAG]: 1 };
      const { code } = await device.request("POST", `/ps/${topic}?${token}`, text.slice(number * 1_024, (number + 1) * 1_024), options);
      assert.equal(code, number < 29 ? "2.31" : "2.04");
    }
    assert.deepEqual(await published(topic), [text]);
    assertAllFaults(relay);
  });

  test(`an observer gets each message in blocks whole (seed ${seed})`, async (t) => {
    const topic = `device/reader-${seed}/in`;
    const { relay, device, token } = await behindRelay(t, `reader-${seed}`, seed);
    const inbox = await device.observe(`/ps/${topic}?${token}`);
    const sent = [...[3_000, 3_100, 2_000, 3_200, 1_500].map(textOf), "last"];
    for (const payload of sent) await peer.publish({ topic, payload, qos: 1 });
    const received = new Set();
    for (let count = 1; !received.has("last"); count++) {
      const blocks = [(await inbox.notifications(count))[count - 1]];
      while (blocks.at(-1).number("Block2") & HAS_MORE) {
        // While the ACK of the first block is missing, the address is not proved and gets smaller blocks.
        const last = blocks.at(-1).number("Block2");
        blocks.push(await device.request("GET", `/ps/${topic}?${token}`, "", { Block2: block((last >> 4) + 1, false, last & 7) }));
      }
      received.add(blocks.map(({ payload }) => payload).join(""));
    }
    assert.deepEqual([...received], sent);
    assertAllFaults(relay);
  });

  test(`an observer gets each message in order, and is found at its new port (seed ${seed})`, async (t) => {
    const own = `device/observer-${seed}`;
    const { relay, device, token } = await behindRelay(t, `observer-${seed}`, seed);
    const inbox = await device.observe(`/ps/${own}/in?${token}`);
    await Promise.all(NUMBERS.map((payload) => peer.publish({ topic: `${own}/in`, payload, qos: 1 })));
    // A message whose ACK is lost can come again with another id.
    const received = () => [...new Set(inbox.all.slice(1).map(({ payload }) => payload))];
    async function waitFor(count) {
      // Only a request shows the node where the device is.
      const hasCount = async () => await device.request("GET", `/ps/${own}/alive?${token}`) && received().length >= count;
      await eventually(hasCount, { what: `${count} messages`, within: 30_000, detail: () => `${received()}\n${node.log}` });
    }
    for (const count of [10, 20, 30, 40]) {
      await waitFor(count);
      relay.changePort();
    }
    await peer.publish({ topic: `${own}/in`, payload: "last", qos: 1 });
    await waitFor(41);
    assert.deepEqual(received(), [...NUMBERS, "last"]);
    assertAllFaults(relay);
  });
}

for (const [name, scheme, port] of [["over-udp", "coap", "coap"], ["over-dtls", "coaps", "coaps"]]) {
  test(`Californium signs in, and publishes small and large messages once (${scheme})`, async (t) => {
    const relay = await Relay.start(t, node[port], 4);
    const key = scheme === "coaps" ? { name, secret: secretOf(name) } : undefined;
    const client = californium({ scheme, port: relay.port, key, env: { REPEAT_QUICKLY: "1" } });
    t.after(() => client.close());
    const query = key ? "" : `?t=${(await client.request("POST", "/login?id=tests", secretOf(name))).payload}`;
    const sent = [...NUMBERS.slice(0, 20), textOf(5_000)];
    for (const payload of sent) assert.equal((await client.request("POST", `/ps/device/${name}/out${query}`, payload)).code, "2.04");
    assert.deepEqual(await published(`device/${name}/out`), sent);
    assertAllFaults(relay);
  });
}
