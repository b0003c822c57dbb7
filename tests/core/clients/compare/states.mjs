// A thin client for shared states, with the messages of Phoenix.
import { once } from "node:events";
import { WebSocket } from "ws";

/** The position and the angle of a player that moves at random on a field of 1,000 by 1,000. */
export class Player {
  constructor() {
    Object.assign(this, { x: Math.random() * 1000, y: Math.random() * 1000, a: Math.random() * 6 });
  }

  /** Returns the changed fields, rounded to 0.1. */
  move() {
    this.a += Math.random() * 0.4 - 0.2;
    this.x = (this.x + Math.cos(this.a) / 2 + 1000) % 1000;
    this.y = (this.y + Math.sin(this.a) / 2 + 1000) % 1000;
    return this.fields();
  }

  fields() {
    // JSON has no -0.
    const round = (value) => Math.round(value * 10) / 10 + 0;
    return { x: round(this.x), y: round(this.y), a: round(this.a) };
  }
}

/** One client on one state, with a copy of all records. */
export class StateClient {
  /** Calls `onChange` with each change, the message that contained it, and the time of its arrival. */
  static async join(port, topic, onChange = () => {}) {
    const client = new StateClient();
    Object.assign(client, { topic, onChange, number: 0, waiting: new Map() });
    client.socket = new WebSocket(`ws://127.0.0.1:${port}/socket/websocket?vsn=2.0.0`, { perMessageDeflate: false });
    client.socket.on("message", (text) => {
      if (client.later) client.later.push([text, performance.now()]);
      else client.receive(text, performance.now());
    });
    client.socket.on("close", (code, reason) => client.closed(`${topic} was closed: ${code} ${reason}`));
    await once(client.socket, "open");
    await client.push("phx_join", {});
    return client;
  }

  /** From now on, messages are only kept. So the clients take less time from the server. */
  postpone() {
    this.later = [];
  }

  /** Handles the messages that were kept. */
  catchUp() {
    for (const [text, at] of this.later) this.receive(text, at);
    this.later = null;
  }

  receive(text, at) {
    const [, ref, topic, event, payload] = JSON.parse(text);
    if (event === "phx_reply") {
      if (payload.status !== "ok") throw new Error(`${topic}: ${JSON.stringify(payload.response)}`);
      // Changes can follow at once.
      this.records ??= payload.response.state;
      this.waiting.get(ref)(payload.response);
      this.waiting.delete(ref);
    } else if (event === "change") {
      if (topic !== this.topic) throw new Error(`${topic} arrived at a client of ${this.topic}`);
      this.apply(payload);
      this.onChange(payload, text, at);
    }
  }

  apply({ reset = false, put = {}, patch = {}, drop = [] }) {
    if (reset) this.records = {};
    for (const key of drop) delete this.records[key];
    Object.assign(this.records, put);
    for (const [key, fields] of Object.entries(patch)) this.records[key] = { ...this.records[key], ...fields };
  }

  /** Sends an event, and returns the reply. */
  push(event, payload) {
    const ref = String(++this.number);
    this.socket.send(JSON.stringify(["1", ref, this.topic, event, payload]));
    return new Promise((resolve) => this.waiting.set(ref, resolve));
  }

  closed(reason) {
    throw new Error(reason);
  }
}
