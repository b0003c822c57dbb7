// Stock CoAP clients use one node, each over all transports that it has.
import assert from "node:assert/strict";
import { appendFileSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { after, before, describe, test } from "node:test";
import { libcoap, nodeCoap } from "../../support/js/coap-clients.mjs";
import { command, keysOf, secretOf } from "../../support/js/devices.mjs";
import { run, temporaryFolder } from "../../support/js/harness.mjs";
import { aiocoap, californium } from "./drivers.mjs";
import { openMqtt, publishQuote, startNode, textOf } from "./gateways.mjs";

const SCHEMES = { UDP: "coap", TCP: "coap+tcp", DTLS: "coaps", TLS: "coaps+tcp" };

/** `proof` is how the client shows who it is: by a login, a pre-shared key or a certificate. */
const CASES = [
  ["libcoap", "UDP", "login", (options) => libcoap("notls", options)],
  ["libcoap", "TCP", "login", (options) => libcoap("notls", options)],
  ["libcoap with OpenSSL", "DTLS", "key", (options) => libcoap("openssl", options)],
  ["libcoap with OpenSSL", "TLS", "certificate", (options) => libcoap("openssl", options)],
  ["libcoap with GnuTLS", "DTLS", "key", (options) => libcoap("gnutls", options)],
  ["libcoap with GnuTLS", "TLS", "certificate", (options) => libcoap("gnutls", options)],
  ["aiocoap", "UDP", "login", aiocoap],
  ["aiocoap", "TCP", "login", aiocoap],
  ["aiocoap", "DTLS", "key", aiocoap],
  ["aiocoap", "TLS", "login", aiocoap],
  ["node-coap", "UDP", "login", nodeCoap],
  ["Californium", "UDP", "login", californium],
  ["Californium", "TCP", "login", californium],
  ["Californium", "DTLS", "key", californium],
  ["Californium", "TLS", "certificate", californium],
].map(([library, transport, proof, open], index) => ({ library, transport, proof, open, device: `meter-${index}` }));

/** Californium takes no more than 8 KiB by default. */
const LARGE = textOf(5_000);

const folder = temporaryFolder();

/** Creates a certificate, and returns a PEM file with it and its key. Without `signer`, it is that of an authority. */
async function issue(name, signer) {
  const [file, key] = ["pem", "key"].map((ending) => join(folder, `${name}.${ending}`));
  const extensions = ["basicConstraints=CA:FALSE", "subjectAltName=IP:127.0.0.1"].flatMap((extension) => ["-addext", extension]);
  const signing = signer ? ["-CA", join(folder, `${signer}.pem`), "-CAkey", join(folder, `${signer}.key`), ...extensions] : ["-addext", "keyUsage=keyCertSign"];
  const newKey = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-keyout", key];
  await run("openssl", ["req", "-x509", ...newKey, "-subj", `/CN=${name}`, "-days", "2", "-out", file, ...signing]);
  if (signer) appendFileSync(file, readFileSync(key));
  return file;
}

let node;
let authority;
/** Exchanges messages with the client under test. */
let peer;
before(async () => {
  authority = await issue("authority");
  const own = await issue("127.0.0.1", "authority");
  const keys = CASES.filter(({ proof }) => proof !== "certificate").map(({ device }) => `${keysOf(device)}allow = ["ticker:*"]\n`);
  const tls = { "listen.tls.cert": own, "listen.tls.key": own, "listen.tls.client_ca": authority };
  node = await startNode({ ...tls, "auth.anonymous.read": false }, keys.join(""));
  node.authority = readFileSync(authority);
  peer = await openMqtt(node, "peer", ["device/+/out/#"]);
});
after(async () => {
  await peer?.close();
  await node?.stop();
});

for (const { library, transport, proof, open, device } of CASES) {
  describe(`${library} over ${transport}, with a ${proof}`, () => {
    const own = `device/${device}`;
    const send = (topic, payload, retain = false) => peer.publish({ topic: `${own}/${topic}`, payload, qos: 1, retain });
    let client;
    let token;
    const path = (topic, ...query) => `/ps/${topic}?${[...(token ? [`t=${token}`] : []), ...query].join("&")}`.replace(/\?$/, "");

    /** Sends messages to an observer. aiocoap keeps only the newest of those that arrive together, so it gets one after the other. */
    async function sendAll(observation, messages) {
      for (const [index, [topic, payload]] of messages.entries()) {
        await send(topic, payload);
        if (library === "aiocoap") await observation.notifications(index + 1);
      }
    }

    before(async () => {
      client = open({
        scheme: SCHEMES[transport],
        port: transport.endsWith("TLS") ? node.coaps : node.coap,
        key: proof === "key" ? { name: device, secret: secretOf(device) } : undefined,
        certificates: transport === "TLS" ? { authority, own: proof === "certificate" ? await issue(device, "authority") : undefined } : undefined,
      });
    });
    after(() => client?.close());

    if (proof === "login") {
      test("needs a login with the right key", async () => {
        assert.equal((await client.request("POST", path(`${own}/out/early`), "no")).code, "4.01");
        assert.equal((await client.request("POST", "/login?id=tests", secretOf("nobody"))).code, "4.01");
        const { code, payload } = await client.request("POST", "/login?id=tests", secretOf(device));
        assert.equal(code, "2.01");
        // A connection keeps its login, but each command of libcoap has its own connection.
        if (transport === "UDP" || library === "libcoap") token = payload;
      });
    }

    test("publishes, reads and removes a retained message", async () => {
      const topic = `${own}/out/temperature`;
      assert.equal((await client.request("PUT", path(topic, "retain=1"), "21.5")).code, "2.04");
      assert.equal((await peer.get(topic))[0].payload, "21.5");
      assert.deepEqual(await client.request("GET", path(topic)), { code: "2.05", topic: "", payload: "21.5" });
      assert.equal((await client.request("DELETE", path(topic))).code, "2.02");
      assert.equal((await client.request("GET", path(topic))).code, "4.04");
    });

    test("is told that the topics of another device are forbidden", async () => {
      const { code, payload } = await client.request("POST", path("device/other/out/temperature"), "21.5");
      assert.equal(code, "4.03");
      assert.match(payload, /^coap_forbidden: /);
    });

    test("observes a topic", async () => {
      await send("mode", "off", true);
      const mode = await client.observe(path(`${own}/mode`));
      assert.equal(mode.all[0].payload, "off");
      await sendAll(mode, ["eco", "full", "off"].map((payload) => ["mode", payload]));
      assert.deepEqual(await mode.payloads(3), ["eco", "full", "off"]);
    });

    test("observes a filter, and learns the topic of each message", async () => {
      const valves = await client.observe(path(`${own}/valve/+/target`));
      const topics = ["valve/1/target", "valve/2/target"];
      await send("valve/1/other", "open");
      await sendAll(valves, topics.map((topic) => [topic, "open"]));
      assert.deepEqual(await valves.notifications(2), topics.map((topic) => ({ code: "2.05", topic: `${own}/${topic}`, payload: "open" })));
    });

    test(proof === "certificate" ? "has no right to a ticker" : "reads and observes a ticker", async () => {
      const symbol = device.replace("meter-", "EUR");
      await publishQuote(node, symbol, "1");
      const read = await client.request("GET", path(`ticker/${symbol}`));
      if (proof === "certificate") return assert.equal(read.code, "4.03");
      assert.equal(JSON.parse(read.payload).bid, "1");
      const quotes = await client.observe(path(`ticker/${symbol}`));
      assert.equal(JSON.parse(quotes.all[0].payload).bid, "1");
      for (const bid of ["2", "3", "4"]) {
        await publishQuote(node, symbol, bid);
        await quotes.until((all) => JSON.parse(all.at(-1).payload).bid === bid);
      }
    });

    test("sends and reads a large payload", async () => {
      const topic = `${own}/out/log`;
      assert.equal((await client.request("POST", path(topic, "retain=1"), LARGE)).code, "2.04");
      assert.deepEqual((await peer.get(topic)).map(({ payload }) => payload), [LARGE]);
      assert.equal((await client.request("GET", path(topic))).payload, LARGE);
    });

    test("gets a large first response, large notifications, and the message after them", async () => {
      const sent = [LARGE.slice(2_000), LARGE, LARGE.slice(1_000), "done"];
      await send("firmware", sent[0], true);
      const firmware = await client.observe(path(`${own}/firmware`));
      await sendAll(firmware, sent.slice(1).map((payload) => ["firmware", payload]));
      assert.deepEqual([firmware.all[0].payload, ...await firmware.payloads(3)], sent);
    });

    test("learns the topic of a large notification", async () => {
      const files = await client.observe(path(`${own}/files/+`));
      await send("files/map", LARGE);
      assert.deepEqual(await files.notifications(), [{ code: "2.05", topic: `${own}/files/map`, payload: LARGE }]);
    });

    test("takes a command and replies", async () => {
      const commands = await client.observe(path(`${own}/commands/%23`));
      const answer = command(node, device, '{"valve":"open"}', "reply=true");
      const [{ topic, payload }] = await commands.notifications();
      assert.equal(payload, '{"valve":"open"}');
      assert.equal((await client.request("POST", path(topic.replace("/commands/", "/replies/")), "opened")).code, "2.04");
      const { status, reply } = await answer;
      assert.deepEqual({ status, reply }, { status: "replied", reply: "opened" });
      assert.equal((await command(node, device, "{}")).status, ["UDP", "DTLS"].includes(transport) ? "delivered" : "sent");
    });
  });
}
