// Devices that restart at the same address, and ignore the tokens of their old observations.
import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";
import { Udp } from "../../support/js/coap-raw.mjs";
import { logged, publishQuote, startCluster, tokenOf } from "./gateways.mjs";

describe("a device that ignores a token", { concurrency: true }, () => {
  let nodes;
  before(async () => { nodes = await startCluster({ "coap.ack_timeout": "150ms" }); });
  after(() => Promise.all(nodes.map((node) => node.stop())));

  /** A device that ignores its observation of the topic `old`, where two messages wait. They come from another node. */
  async function openDevice(t, name) {
    const device = await Udp.open(t, nodes[0].coap);
    const sender = await Udp.open(t, nodes[1].coap);
    const login = await device.login(tokenOf(name));
    const senderLogin = await sender.login(tokenOf(name), "sender");
    const observe = (topic) => device.observe(`/ps/device/${name}/${topic}?${login}`);
    const publish = async (topic, payload) => {
      assert.equal((await sender.request("POST", `/ps/device/${name}/${topic}?${senderLogin}`, payload)).code, "2.04");
    };
    const old = await observe("old");
    await publish("old", "0");
    await old.notifications();
    device.ignoredTokens = [old.all[0].token];
    await publish("old", "1");
    await publish("old", "2");
    return { device, login, old, observe, publish };
  }

  test("keeps its new observation when the old one ends, and loses no message", async (t) => {
    const { device, old, observe, publish } = await openDevice(t, "meter");
    const fresh = await observe("new");
    await publish("new", "early");
    await fresh.notifications();
    await device.messages.until((all) => all.filter(({ payload }) => payload === "1").length >= 10);
    await old.until(() => old.lastCode() === "4.09");
    await logged(nodes[0], /ignores this observation/);
    await publish("new", "late");
    assert.deepEqual(await fresh.payloads(2), ["early", "late"]);
    assert.deepEqual(await (await observe("old")).payloads(2), ["1", "2"]);
  });

  test("gets the waiting messages in order through a wider filter", async (t) => {
    const { observe } = await openDevice(t, "valve");
    assert.deepEqual(await (await observe("#")).payloads(2), ["1", "2"]);
  });

  test("gets quotes, and each old message once if it answers again", async (t) => {
    const { device, login, old } = await openDevice(t, "display");
    const quotes = await device.observe(`/ps/ticker/EURUSD?${login}`);
    await publishQuote(nodes[2], "EURUSD", "1.5");
    await quotes.notifications();
    device.ignoredTokens = [];
    assert.deepEqual(await old.payloads(3), ["0", "1", "2"]);
  });

  test("can answer again while another notification is on its way", async (t) => {
    const { device, old, observe, publish } = await openDevice(t, "pump");
    const fresh = await observe("new");
    device.ignoredTokens.push(fresh.all[0].token);
    await publish("new", "passing");
    await fresh.notifications();
    device.acknowledge(old.all.at(-1));
    device.ignoredTokens = [];
    assert.deepEqual(await old.payloads(3), ["0", "1", "2"]);
    assert.deepEqual(await fresh.payloads(), ["passing"]);
  });
});
