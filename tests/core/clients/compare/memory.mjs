// The memory of open documents. Each has one idle client, and a text that was typed letter by letter.
import assert from "node:assert/strict";
import * as Y from "yjs";
import { Usage, memoryAfter } from "./machine.mjs";
import { DocClient, each, typedText, updateMessage } from "./yjs.mjs";

/** So many letters are sent at once. */
const PART = 100;
/** After a change, servers may keep some data for a while. */
const SOON_SECONDS = 15;
const REST_SECONDS = 120;

/** With `isEmpty`, all clients open the same empty document: this is the memory of the clients alone. */
export default async function ({ server, documents, isEmpty }) {
  const usage = new Usage(server.pid, process.pid);
  const { updates, document } = typedText();
  const known = Y.encodeStateVector(document);
  const before = await memoryAfter(2, server);
  const clients = await each(documents, 20, async (number) => {
    const client = await DocClient.open(server, isEmpty ? "empty" : `memory-${number}`);
    await client.missing();
    for (let sent = 0; sent < updates.length && !isEmpty; sent += PART) {
      client.socket._socket.cork();
      for (const update of updates.slice(sent, sent + PART)) client.send(updateMessage(update));
      client.socket._socket.uncork();
      await client.missing(known);
    }
    return client;
  });
  const soon = await memoryAfter(SOON_SECONDS, server);
  // Servers on Node keep nothing after they have collected garbage.
  const atRest = isEmpty || server.collects ? soon : await memoryAfter(REST_SECONDS, server);
  if (!isEmpty) {
    const copy = new Y.Doc();
    clients.at(-1).onUpdate = (update) => Y.applyUpdate(copy, update);
    await clients.at(-1).missing();
    await clients.at(-1).missing();
    assert.equal(copy.getText("text").toString(), document.getText("text").toString(), "the server has another text");
  }
  return { soon: (soon - before) / documents, atRest: (atRest - before) / documents, others: usage.read().others };
}
