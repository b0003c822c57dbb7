// Outside of loopback, the plain port takes credentials only with coap.insecure.
import assert from "node:assert/strict";
import { test } from "node:test";
import { Tcp, Udp } from "../../support/js/coap-raw.mjs";
import { OTHER_ADDRESS, enterOwnNetwork } from "../../support/js/own-network.mjs";
import { nodeFor, publishQuote, refused, tokenOf } from "./gateways.mjs";

const skip = enterOwnNetwork();

for (const [insecure, codes] of [[false, ["4.03", "4.03", "2.05"]], [true, ["2.04", "2.01", "2.05"]]]) {
  test(`with coap.insecure = ${insecure}, a token, a login and a quote get ${codes.join(", ")} at another address`, { skip }, async (t) => {
    const node = await nodeFor(t, { "listen.coap": "0.0.0.0:5683", "coap.insecure": insecure });
    await publishQuote(node, "EURUSD", "1");
    const token = await (await Udp.open(t, 5683)).login(tokenOf("ann"));
    for (const client of [await Udp.open(t, 5683, OTHER_ADDRESS), await Tcp.open(t, 5683, OTHER_ADDRESS)]) {
      const answers = [
        await client.request("POST", `/ps/device/ann/out?${token}`, "21.5"),
        await client.request("POST", "/login", tokenOf("bob")),
        await client.request("GET", "/ps/ticker/EURUSD"),
      ];
      assert.deepEqual(answers.map(({ code }) => code), codes);
    }
    assert.equal(await refused(node, "coap_insecure"), insecure ? 0 : 4);
  });
}
