// One client moves its cursor: how many messages does the server send?
import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { Usage } from "./machine.mjs";
import { DocClient, Reader, cursor, cursorMessage } from "./yjs.mjs";

/** Clients send back each new state of a cursor that they receive, as the providers of y-websocket and Hocuspocus do. */
export default async function ({ server, clients, moves }) {
  const usage = new Usage(server.pid, process.pid);
  const all = [];
  let messages = 0;
  for (let number = 1; number <= clients; number++) {
    const clocks = new Map();
    const onCursors = (bytes) => {
      const reader = new Reader(bytes);
      const count = reader.number();
      // Servers without news send an empty message from time to time.
      messages += count > 0 ? 1 : 0;
      for (let state = 0; state < count; state++) {
        const [client, clock] = [reader.number(), reader.number()];
        reader.string();
        if (clock <= (clocks.get(client) ?? 0)) continue;
        clocks.set(client, clock);
        if (client !== number) all[number - 1]?.send(cursorMessage(cursor(client, clock)));
      }
    };
    const client = await DocClient.open(server, "cursors", { onCursors });
    all.push(client);
    Object.assign(client, { clocks });
    client.send(cursorMessage(cursor(number, 1)));
    await client.missing();
  }
  await sleep(1000);
  messages = 0;
  for (let move = 2; move <= moves + 1; move++) {
    all[0].send(cursorMessage(cursor(1, move)));
    await sleep(100);
    assert(all.every(({ clocks }, number) => number === 0 || clocks.get(1) === move), "a client did not get the cursor within 100 ms");
  }
  return { messages: messages / moves, others: usage.read().others };
}
