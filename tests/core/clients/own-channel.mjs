// Two clients of stock phoenix.js use the example `presence` on different nodes. A test in examples/elixir starts the nodes and runs this file.
import assert from "node:assert/strict";
import { LongPoll, Presence, Socket } from "phoenix18";
import WebSocket from "ws";
import { eventually } from "../../support/js/eventually.mjs";

/** The status and the response of a join or a push. */
const reply = (push) =>
  new Promise((resolve) => {
    for (const status of ["ok", "error", "timeout"]) push.receive(status, (response) => resolve([status, response]));
  });

async function join({ address, token }, transport, topic) {
  const socket = new Socket(`ws://${address}/socket`, { transport, params: { token }, timeout: 30_000 });
  socket.connect();
  const channel = socket.channel(topic);
  const client = { channel, presence: new Presence(channel), notices: [] };
  channel.on("notice", (notice) => client.notices.push(notice));
  return { ...client, joined: await reply(channel.join()) };
}

const [first, second] = JSON.parse(process.argv[2]);
for (const [name, transport] of Object.entries({ WebSocket, LongPoll })) {
  const topic = `floor:${name}`;
  assert.deepEqual((await join({ address: first.address, token: "" }, transport, topic)).joined, ["error", { reason: "unauthorized" }]);
  const ann = await join(first, transport, topic);
  const bob = await join(second, transport, topic);
  assert.deepEqual(bob.joined, ["ok", { notice: null }]);
  await eventually(() => ann.presence.list((user) => user).sort().join() === "ann,bob", { what: "both are present" });
  assert.deepEqual(await reply(ann.channel.push("who", {})), ["ok", { users: ["ann", "bob"] }]);
  assert.deepEqual(await reply(ann.channel.push("other", {})), ["error", { reason: "unknown event" }]);
  assert.deepEqual(await reply(bob.channel.push("notice", { text: "hello" })), ["ok", {}]);
  await eventually(() => ann.notices.length > 0, { what: "the notice arrives" });
  assert.deepEqual(ann.notices, [{ text: "hello" }]);
  console.log(`${name} ok`);
}
process.exit();
