// Editors type into the same documents: the CPU time of the server for each letter, and the time until the others get it.
import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import * as Y from "yjs";
import { Usage, quantile } from "./machine.mjs";
import { DocClient, Reader, WRITER, each, prepareTyping, typedText, updateMessage } from "./yjs.mjs";

const WARM_UP_SECONDS = 3;

/** Types prepared letters, and checks that it gets each letter of the others once and in order. */
class Editor {
  constructor(letters, number, others, delays) {
    Object.assign(this, { letters, number, others, delays, sent: 0 });
    this.sentAt = new Float64Array(letters[number].length);
    this.received = letters.map(() => 0);
  }

  type() {
    this.sentAt[this.sent] = performance.now();
    this.client.send(updateMessage(this.letters[this.number][this.sent++]));
  }

  receive(update) {
    const reader = new Reader(update);
    // An update of one letter begins with: one client, one change, the client, the number of the change.
    if (reader.number() === 1 && reader.number() === 1) {
      const [writer, letter] = [reader.number() - WRITER, reader.number()];
      if (this.letters[writer]?.[letter]?.equals(update)) return this.take(writer, letter, 1);
    }
    // The server has merged several updates.
    for (const { id, length } of Y.decodeUpdate(update).structs) this.take(id.client - WRITER, id.clock, length);
  }

  take(writer, first, count) {
    // Some servers also send back the letters of the editor itself.
    if (writer === this.number || writer < 0) return;
    assert.equal(first, this.received[writer], "letters are missing or repeated");
    this.received[writer] += count;
    const now = performance.now();
    for (let letter = first; letter < first + count; letter++) this.delays.push(now - this.others[writer].sentAt[letter]);
  }

  lacks() {
    return this.others.some((other) => other !== this && this.received[other.number] !== other.sent);
  }
}

/** All editors type at this rate, one after the other, so that the server gets letters at any time. */
async function type(editors, rate, seconds) {
  const total = editors.length * rate * seconds;
  const start = performance.now();
  for (let sent = 0; sent < total; await sleep(1)) {
    const due = Math.min(total, ((performance.now() - start) / 1000) * editors.length * rate);
    for (; sent < due; sent++) editors[sent % editors.length].type();
  }
  const deadline = performance.now() + 20_000;
  while (editors.some((editor) => editor.lacks())) {
    assert(performance.now() < deadline, "not all letters arrived within 20 s");
    await sleep(1);
  }
  return total;
}

export default async function ({ server, documents, clients, rate, seconds }) {
  const { document } = typedText();
  const letters = prepareTyping(document, clients, rate * (seconds + WARM_UP_SECONDS));
  const start = Y.encodeStateAsUpdate(document);
  const delays = [];
  const editors = await each(documents, 10, async (document) => {
    const together = [];
    for (let number = 0; number < clients; number++) {
      const editor = new Editor(letters, number, together, delays);
      editor.client = await DocClient.open(server, `typing-${document}`);
      if (number === 0) editor.client.send(updateMessage(start));
      await editor.client.missing();
      editor.client.onUpdate = (update) => editor.receive(update);
      together.push(editor);
    }
    return together;
  });
  // Editors of one document do not follow each other.
  const order = letters.flatMap((_, number) => editors.map((together) => together[number]));
  await type(order, rate, WARM_UP_SECONDS);
  delays.length = 0;
  const usage = new Usage(server.pid, process.pid);
  const sent = await type(order, rate, seconds);
  const { cpu, others, seconds: elapsed } = usage.read();

  const expected = new Y.Doc();
  for (const update of [start, ...letters.flat()]) Y.applyUpdate(expected, update);
  for (const [{ client }] of editors) {
    const copy = new Y.Doc();
    client.onUpdate = (update) => Y.applyUpdate(copy, update);
    await client.missing();
    await client.missing();
    assert.equal(copy.getText("text").toString(), expected.getText("text").toString(), `the server has another text, ${client.socket.url}`);
  }
  return {
    letters: sent / cpu[0],
    cores: cpu[0] / elapsed,
    load: cpu[1] / elapsed,
    p50: quantile(delays, 0.5),
    p99: quantile(delays, 0.99),
    others,
  };
}
