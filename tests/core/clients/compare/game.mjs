// Players of one game move: the size of the messages that each client gets.
import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { deflateRawSync } from "node:zlib";
import { Usage } from "./machine.mjs";
import { Player, StateClient } from "./states.mjs";

/** In each tick of 50 ms, every player moves with the probability `share`. */
export default async function ({ server, players, share, seconds }) {
  const usage = new Usage(server.pid, process.pid);
  const messages = [];
  const clients = [];
  for (let number = 0; number < players; number++) {
    const client = await StateClient.join(server.port, "state:game", number === 0 ? (_, text) => messages.push(text) : undefined);
    Object.assign(client, { key: `player-${number}`, player: new Player() });
    await client.push("change", { put: { [client.key]: { name: client.key, hp: 100, ...client.player.fields() } } });
    clients.push(client);
  }
  await sleep(200);
  messages.length = 0;
  const start = performance.now();
  for (let sent = 0; sent < players * seconds * 20; await sleep(1)) {
    // The players move one after the other, as they do if they do not know of each other.
    for (const due = ((performance.now() - start) / 50) * players; sent < due; sent++) {
      const { key, player, push } = clients[sent % players];
      if (Math.random() < share) push.call(clients[sent % players], "change", { patch: { [key]: player.move() } });
    }
  }
  await sleep(500);
  const expected = Object.fromEntries(clients.map(({ key, player }) => [key, { name: key, hp: 100, ...player.fields() }]));
  for (const { records } of clients) assert.deepEqual(records, expected, "a client has another state");
  const average = (sizes) => sizes.reduce((sum, size) => sum + size, 0) / sizes.length;
  return {
    perSecond: messages.length / seconds,
    plain: average(messages.map((text) => text.length)),
    deflated: average(messages.map((text) => deflateRawSync(text, { level: 6 }).length)),
    others: usage.read().others,
  };
}
