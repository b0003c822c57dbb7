// The DTLS libraries of small devices: the keys of the manual work, and a refused device gets an alert.
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, before, describe, test } from "node:test";
import { parse } from "coap-packet";
import { Udp, encode } from "../../support/js/coap-raw.mjs";
import { keysOf, secretOf } from "../../support/js/devices.mjs";
import { TICKWIRE, TOOLS, eventually, temporaryFolder } from "../../support/js/harness.mjs";
import { aiocoap } from "./drivers.mjs";
import { logged, nodeFor, reaches, startCluster } from "./gateways.mjs";

const HANDSHAKE_FAILURE = 40;
const DECRYPT_ERROR = 51;
const PROTOCOL_VERSION = 70;

const METER = { name: "meter", secret: secretOf("meter") };

const pageOf = (name) => readFileSync(new URL(`../../../docs/${name}`, import.meta.url), "utf8");

/** The first API key on a page of the manual. */
function keyIn(page, encoding) {
  const [toml, name, text] = pageOf(page).match(/\[\[auth\.key\]\]\nname = "(.*)".*\nsecret = "(.*)"[^`]*/);
  return { toml, name, text, secret: Buffer.from(text, encoding) };
}

/** Runs a program without input, and returns its output also if it fails. */
function outputOf(program, args) {
  return new Promise((resolve) => {
    execFile(program, args, { timeout: 20_000 }, (error, stdout, stderr) => resolve({ error, stdout, stderr })).stdin.end();
  });
}

/** Sends one request. Returns the response, or `{ alert }`. */
async function mbedtls(node, { name, secret, suite = "all", hasExtendedSecret = true }, request = encode("GET", "/.well-known/core")) {
  const args = [node.coaps, name, Buffer.from(secret).toString("hex"), suite, hasExtendedSecret, request.toString("hex")];
  const { error, stdout, stderr } = await outputOf(join(TOOLS, "mbedtls/client"), args.map(String));
  const alert = stderr.match(/type: \[2:(\d+)\]/)?.[1];
  if (alert) return { alert: Number(alert) };
  assert.ifError(error);
  return parse(Buffer.from(stdout, "hex"));
}

/** Shakes hands. Returns `{ alert }` or `{ suite }`. */
async function openssl(node, ...options) {
  const key = ["-psk_identity", METER.name, "-psk", Buffer.from(METER.secret).toString("hex")];
  const { stderr } = await outputOf("openssl", ["s_client", "-brief", "-connect", `127.0.0.1:${node.coaps}`, ...key, ...options]);
  const alert = stderr.match(/alert number (\d+)/)?.[1];
  return alert ? { alert: Number(alert) } : { suite: stderr.match(/Ciphersuite: (.*)/)?.[1] };
}

function tinydtls(t, node, key) {
  const client = aiocoap({ scheme: "coaps", port: node.coaps, key });
  t.after(() => client.close());
  return client;
}

describe("on three nodes", () => {
  const keys = { text: keyIn("coap.md", "utf8"), binary: keyIn("dtls.md", "hex") };
  let nodes = [];
  before(async () => { nodes = await startCluster({}, keys.text.toml + keys.binary.toml); });
  after(() => Promise.all(nodes.map((node) => node.stop())));

  for (const [kind, key] of Object.entries(keys)) {
    test(`the manual's ${kind} key works in mbedTLS, in tinydtls and for a login`, async (t) => {
      const path = `/ps/device/${key.name}/temperature`;
      assert.equal((await mbedtls(nodes[0], key, encode("POST", `${path}?retain=1`, { payload: "21.5" }))).code, "2.04");
      const reader = tinydtls(t, nodes[1], key);
      await eventually(async () => (await reader.request("GET", path)).payload === "21.5", { what: "the retained message" });
      assert.equal((await (await Udp.open(t, nodes[2].coap)).request("POST", "/login", key.text)).code, "2.01");
      assert.doesNotMatch(nodes[0].log, /DTLS clients cannot use/);
    });
  }

  test("the digits of a binary key are not its pre-shared key", async () => {
    assert.deepEqual(await mbedtls(nodes[2], { ...keys.binary, secret: keys.binary.text }), { alert: DECRYPT_ERROR });
    await logged(nodes[2], /meter-8.*psk_encoding/);
  });
});

// Each case has its own node, because the log has one line a second for each code.
describe("a device gets an alert, and the log names the cause", { concurrency: 2 }, () => {
  const withMbedtls = (options) => (node) => mbedtls(node, { ...METER, ...options });
  const withOpenssl = (...options) => (node) => openssl(node, ...options);
  const SUITE = "TLS_PSK_WITH_AES_128_CCM_8";
  for (const [what, connect, alert, cause] of [
    ["no extended master secret", withMbedtls({ hasExtendedSecret: false }), HANDSHAKE_FAILURE, "CONFIG_MBEDTLS_SSL_EXTENDED_MASTER_SECRET=y"],
    ["another cipher suite", withMbedtls({ suite: "TLS-PSK-WITH-AES-128-CBC-SHA256" }), HANDSHAKE_FAILURE, SUITE],
    ["only certificates", withMbedtls({ suite: "TLS-ECDHE-ECDSA-WITH-AES-128-CCM-8" }), HANDSHAKE_FAILURE, SUITE],
    ["other suites, in fragments", withOpenssl("-dtls1_2", "-mtu", "256", "-cipher", "ALL:!AESCCM8"), HANDSHAKE_FAILURE, SUITE],
    ["DTLS 1.0", withOpenssl("-dtls1", "-cipher", "PSK:@SECLEVEL=0"), PROTOCOL_VERSION, "MBEDTLS_SSL_PROTO_TLS1_2"],
    ["an unknown name", withMbedtls({ name: "stranger" }), DECRYPT_ERROR, "has the name .*stranger"],
    ["a wrong secret", withMbedtls({ secret: secretOf("stranger") }), DECRYPT_ERROR, "not proved the key .*meter"],
  ]) {
    test(what, async (t) => {
      const node = await nodeFor(t, {}, keysOf(METER.name));
      assert.deepEqual(await connect(node), { alert });
      await logged(node, new RegExp(`coap_handshake.*${cause}`));
      for (const [option] of node.log.matchAll(/\w*MBEDTLS_\w+/g)) assert.ok(pageOf("dtls.md").includes(option), option);
      await reaches(node, "tickwire_coap_dtls_handshakes", 0);
    });
  }
});

test("a ClientHello in fragments is served", async (t) => {
  const node = await nodeFor(t, {}, keysOf(METER.name));
  assert.deepEqual(await openssl(node, "-dtls1_2", "-mtu", "256", "-cipher", "ALL:@SECLEVEL=0"), { suite: "PSK-AES128-CCM8" });
});

describe("config check", () => {
  const DTLS_PORT = 'listen.coaps = "127.0.0.1:5684"';
  const HEX = 'psk_encoding = "hex"';

  async function check({ secret, name = "meter", more = "", listen = DTLS_PORT }) {
    const file = join(temporaryFolder(), "tickwire.toml");
    writeFileSync(file, `${listen}\n[[auth.key]]\nname = "${name}"\nsecret = "${secret}"\n${more}\n`);
    const { error, stdout, stderr } = await outputOf(TICKWIRE, ["config", "check", "-c", file]);
    return `${error ? "refused" : "accepted"}: ${stdout}${stderr}`;
  }

  test("warns of a device's key that is too long for mbedTLS or tinydtls", async () => {
    assert.match(await check({ secret: "a".repeat(33) }), /^accepted.*"meter" with 33 bytes.*mbedTLS.*tinydtls/s);
    assert.match(await check({ secret: "ab".repeat(17), more: HEX }), /^accepted.*with 17 bytes/s);
    assert.match(await check({ secret: "a".repeat(16), name: "m".repeat(33) }), /^accepted.*names up to 32/s);
    for (const harmless of [{ more: HEX }, { more: 'scopes = ["publish"]' }, { listen: "" }]) {
      assert.doesNotMatch(await check({ secret: "aB".repeat(16), ...harmless }), /^refused|tinydtls/);
    }
  });

  test("refuses a binary key that is short or not hexadecimal", async () => {
    for (const secret of ["ab".repeat(15), "a".repeat(33), "+1".repeat(16)]) {
      assert.match(await check({ secret, more: HEX }), /^refused.*psk_encoding.*16 or more pairs/s);
    }
  });
});
