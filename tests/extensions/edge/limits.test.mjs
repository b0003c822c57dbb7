// The limits of the core for one site, with a link that the test writes itself.
import assert from "node:assert/strict";
import { once } from "node:events";
import { connect } from "node:http2";
import { test } from "node:test";
import { secretOf, siteKey, startCore } from "../../support/js/edge.mjs";
import { until } from "../../support/js/eventually.mjs";

const varint = (number) => (number < 128 ? [number] : [(number & 127) | 128, ...varint(number >> 7)]);
const field = (number, bytes) => [...varint(number * 8 + 2), ...varint(bytes.length), ...bytes];
const text = (number, value) => field(number, Buffer.from(value));
const repeated = (count, bytes) => Array(count).fill(bytes).flat();

/** Opens a link, and sends a hello and these messages. `status` is that of gRPC, if the link is refused. */
async function openLink(t, node, site, { version = "0.7.0", messages = [] } = {}) {
  const session = connect(`http://127.0.0.1:${node.grpc}`).on("error", () => {});
  t.after(() => session.destroy());
  const headers = { ":method": "POST", ":path": "/tickwire.mesh.v1.Edge/Uplink", "content-type": "application/grpc", authorization: `Bearer ${secretOf(site)}` };
  const call = session.request(headers).on("error", () => {}).resume();
  for (const message of [field(1, [...text(1, site), ...text(2, version)]), ...messages]) {
    const head = Buffer.alloc(5);
    head.writeUInt32BE(message.length, 1);
    call.write(Buffer.concat([head, Buffer.from(message)]));
  }
  const [answer] = await once(call, "response");
  return { session, status: answer["grpc-status"] };
}

const start = async (t) => (await startCore(t, 1, ["paris", "oslo"].map((site) => siteKey(site, { allow: ["ticker:*"] })).join("")))[0];

test("a key has at most 128 links to a node", async (t) => {
  const core = await start(t);
  const links = await Promise.all(Array.from({ length: 129 }, () => openLink(t, core, "paris")));
  assert.deepEqual(links.map(({ status }) => status).filter(Boolean), ["8"]);
  assert.equal((await openLink(t, core, "oslo")).status, undefined);
  links.find(({ status }) => !status).session.destroy();
  await until("room for a link", async () => !(await openLink(t, core, "paris")).status, [core]);
});

test("an edge node from before the previous release gets no link", async (t) => {
  const core = await start(t);
  assert.equal((await openLink(t, core, "paris", { version: "0.6.0" })).status, "9");
  await until("the refusal", () => core.log.includes("edge_too_old") && core.log.includes("runs version 0.6.0"), [core]);
});

for (const [limit, message] of [
  ["2,000 topics", field(3, repeated(2_001, field(1, text(2, "ticker:A"))))],
  ["256 KiB of queries", field(4, field(3, field(12, repeated(60_000, field(1, text(2, "A"))))))],
]) {
  test(`a message of a site has at most ${limit}`, async (t) => {
    const core = await start(t);
    await openLink(t, core, "paris", { messages: [message] });
    await until("the refusal", () => core.log.includes("site_limit") && core.log.includes(`more than ${limit}`), [core]);
  });
}
