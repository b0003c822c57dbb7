// Prepared edits, and a thin client for the protocols of y-websocket and Hocuspocus.
import { once } from "node:events";
import { WebSocket } from "ws";
import * as Y from "yjs";

const SYNC = 0;
const AWARENESS = 1;
const [STEP_1, STEP_2, UPDATE] = [0, 1, 2];
const NOTHING = Buffer.from([0, 0]);

/** Editors renew their cursor every 15 s. Servers may disconnect clients that are silent for longer. */
const RENEWAL_MS = 15_000;

function number(value) {
  const bytes = [];
  for (; value > 127; value = Math.floor(value / 128)) bytes.push((value % 128) | 128);
  return Buffer.from([...bytes, value]);
}

const withLength = (bytes) => Buffer.concat([number(bytes.length), bytes]);
const sync = (type, body) => Buffer.concat([Buffer.from([SYNC, type]), withLength(body)]);

export const updateMessage = (update) => sync(UPDATE, update);
export const cursorMessage = (states) => Buffer.concat([Buffer.from([AWARENESS]), withLength(states)]);

/** The state of one client: a cursor that has moved `clock` times. */
export function cursor(client, clock) {
  const state = Buffer.from(JSON.stringify({ user: { name: `user ${client}`, color: "#30bced" }, cursor: { anchor: clock, head: clock } }));
  return Buffer.concat([number(1), number(client), number(clock), withLength(state)]);
}

/** Reads numbers and byte strings one after the other. */
export class Reader {
  constructor(bytes, at = 0) {
    Object.assign(this, { bytes, at });
  }

  number() {
    let value = 0;
    for (let factor = 1; ; factor *= 128) {
      const byte = this.bytes[this.at++];
      value += (byte & 127) * factor;
      if (byte < 128) return value;
    }
  }

  string() {
    const length = this.number();
    this.at += length;
    return this.bytes.subarray(this.at - length, this.at);
  }
}

/** One client on one document. It passes on all updates, and keeps no copy. */
export class DocClient {
  /** Calls `onUpdate` with each update of the document, and `onCursors` with each message about cursors. */
  static async open({ url, protocol }, name, { onUpdate = () => {}, onCursors = () => {} } = {}) {
    const client = new DocClient();
    const isHocuspocus = protocol === "hocuspocus";
    client.prefix = isHocuspocus ? withLength(Buffer.from(name)) : Buffer.alloc(0);
    Object.assign(client, { onUpdate, onCursors, answers: [] });
    client.socket = new WebSocket(isHocuspocus ? url : `${url}/${name}`, { perMessageDeflate: false });
    client.socket.on("message", (bytes) => client.receive(bytes));
    client.socket.on("close", (code, reason) => client.closed(`${name} was closed: ${code} ${reason}`));
    await once(client.socket, "open");
    // An empty token, which asks for permission.
    if (isHocuspocus) client.send(Buffer.from([2, 0, 0]));
    client.renewal = setInterval(() => client.send(cursorMessage(number(0))), RENEWAL_MS);
    return client;
  }

  receive(bytes) {
    const reader = new Reader(bytes, this.prefix.length);
    const type = reader.number();
    if (type === AWARENESS) return this.onCursors(reader.string());
    if (type !== SYNC) return;
    const step = reader.number();
    const body = reader.string();
    if (step === STEP_1) return this.send(sync(STEP_2, NOTHING));
    if (step === STEP_2) this.answers.shift()?.(body);
    this.onUpdate(body);
  }

  send(message) {
    this.socket.send(Buffer.concat([this.prefix, message]));
  }

  /** Asks for everything after a state vector. When the server answers, it has handled all earlier messages. The rest of the answer can follow as updates. */
  missing(state = Buffer.from([0])) {
    this.send(sync(STEP_1, state));
    return new Promise((resolve) => this.answers.push(resolve));
  }

  closed(reason) {
    throw new Error(reason);
  }
}

/** Runs a task for each number below `count`, some at the same time. Returns the results in the order of the numbers. */
export async function each(count, atOnce, task) {
  const results = [];
  let next = 0;
  const work = async () => {
    while (next < count) {
      const number = next++;
      results[number] = await task(number);
    }
  };
  await Promise.all(Array.from({ length: atOnce }, work));
  return results;
}

const LETTERS = "etaoinshrdlu cmfwyp ";

/** Random numbers that are the same in each run. */
export function random(seed) {
  let state = seed;
  return (below) => {
    state = (state * 48_271) % 2_147_483_647;
    return state % below;
  };
}

/**
 * A text of 2,000 letters, typed one by one. One time in 20 the writer continues at another place, and as often removes the last letter.
 * Returns the updates, and the state after each.
 */
export function typedText(letters = 2000) {
  const document = new Y.Doc();
  const text = document.getText("text");
  document.clientID = 1;
  const updates = [];
  document.on("update", (update) => updates.push(Buffer.from(update)));
  const any = random(7);
  for (let letter = 0, at = 0; letter < letters; letter++) {
    if (any(20) === 0) at = any(text.length + 1);
    text.insert(at++, LETTERS[any(LETTERS.length)]);
    if (any(20) === 0) text.delete(--at, 1);
  }
  return { updates, document };
}

/** The id of the first writer of `prepareTyping`. */
export const WRITER = 2;

/** Clients type at the same time into this document, each at its own place. Returns for each client the updates of its letters. */
export function prepareTyping(document, clients, letters) {
  const start = Y.encodeStateAsUpdate(document);
  return Array.from({ length: clients }, (_, client) => {
    const copy = new Y.Doc();
    Y.applyUpdate(copy, start);
    copy.clientID = WRITER + client;
    const text = copy.getText("text");
    const from = Math.floor((text.length * (client + 1)) / (clients + 1));
    const updates = [];
    copy.on("update", (update) => updates.push(Buffer.from(update)));
    for (let letter = 0; letter < letters; letter++) text.insert(from + letter, LETTERS[letter % LETTERS.length]);
    return updates;
  });
}
