// An adapter for phoenix.js under Node: every minor version since 1.2, and its ports, all unchanged.
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import WebSocket from "ws";
import XMLHttpRequest from "xhr2";
import { until } from "./eventually.mjs";
import { tokenOf } from "./server.mjs";
import { Refused, Topic } from "./topic.mjs";

const require = createRequire(import.meta.url);

/**
 * Versions before 1.8 need a global `window`. Each gets its own, because later versions would otherwise mistake this process for a
 * browser.
 */
function withWindow(name) {
  const path = require.resolve(name);
  const module = { exports: {} };
  const window = { WebSocket, XMLHttpRequest };
  new Function("module", "exports", "require", "window", readFileSync(path, "utf8")).call(window, module, module.exports, require, window);
  return module.exports;
}

export const libraries = {
  "phoenix.js 1.2": () => withWindow("phoenix12"),
  "phoenix.js 1.3": () => withWindow("phoenix13"),
  "phoenix.js 1.4": () => withWindow("phoenix14"),
  "phoenix.js 1.5": () => withWindow("phoenix15"),
  "phoenix.js 1.6": () => withWindow("phoenix16"),
  "phoenix.js 1.7": () => withWindow("phoenix17"),
  "phoenix.js 1.8": () => require("phoenix18"),
  "phoenix-channels": () => require("phoenix-channels"),
};

export class PhoenixClient {
  topics = new Map();

  /**
   * @param {object} options
   * @param {string} options.url the mount, as `ws://host:port/socket`
   * @param {"websocket" | "longpoll" | "fallback" | Function} options.transport a name, or a class of WebSockets
   * @param {object} options.params connect parameters
   * @param {number} options.retryMs the delay before another attempt to connect or to join
   */
  constructor(library, { url, transport = "websocket", params = {}, retryMs = 50, ...options }) {
    const { Socket, LongPoll } = library;
    this.library = library;
    this.socket = new Socket(url, {
      params,
      transport: { websocket: WebSocket, fallback: WebSocket, longpoll: LongPoll }[transport] ?? transport,
      reconnectAfterMs: () => retryMs,
      rejoinAfterMs: () => retryMs,
      ...options,
    });
    this.socket.connect();
  }

  /** @param {object | (() => object)} params a function is called again for each join (1.4 and later) */
  async join(topic, params = {}) {
    const seen = new Topic();
    const channel = this.socket.channel(topic, params);
    seen.channel = channel;
    channel.onMessage = (event, payload) => {
      if (!/^(phx_|chan_reply_)/.test(event)) seen.received(event, payload);
      return payload;
    };
    channel.onError(() => { seen.errors += 1; });
    channel.onClose(() => { seen.closes += 1; });
    seen.present = watch(this.library.Presence, channel, (key) => seen.gone.push(key));
    this.topics.set(topic, seen);
    // One callback for all replies, because phoenix.js reuses the same push when it joins again.
    seen.first = await outcome(channel.join(), (reply) => seen.joined(reply));
    return seen;
  }

  push(topic, event, payload = {}) {
    return outcome(this.topics.get(topic).channel.push(event, payload));
  }

  /** Sends a message without waiting for a reply. */
  cast(topic, event, payload = {}) {
    this.topics.get(topic).channel.push(event, payload);
  }

  /** Waits for the server's reply, because the library reports a channel as left as soon as it has sent the request. */
  leave(topic) {
    return new Promise((resolve) => {
      let push = null;
      this.socket.onMessage(({ event, ref, payload }) => {
        if (event === "phx_reply" && ref === push.ref) resolve(payload.response);
      });
      push = this.topics.get(topic).channel.leave();
    });
  }

  /** The presence list of a topic, as the library keeps it. */
  present(topic) {
    return this.topics.get(topic).present();
  }

  close() {
    this.socket.disconnect();
  }
}

/** Lets the library keep the presence list of a channel, and collects the keys that have left completely. */
function watch(Presence, channel, gone) {
  const left = (key, { metas }) => { if (metas.length === 0) gone(key); };
  if (typeof Presence === "function") {
    const presence = new Presence(channel);
    presence.onLeave(left);
    return () => presence.state;
  }
  // Versions before 1.4 have the functions, but the application must keep the state.
  let state = {};
  channel.on("presence_state", (whole) => { state = Presence.syncState(state, whole, null, left); });
  channel.on("presence_diff", (diff) => { state = Presence.syncDiff(state, diff, null, left); });
  return () => state;
}

/** Longer than the library's timeout, which does not count the time without a connection. */
const ANSWER_MS = 30_000;

function outcome(push, each = () => {}) {
  return new Promise((resolve, reject) => {
    const late = setTimeout(() => reject(new Refused("never answered", push.event)), ANSWER_MS);
    const once = (then) => (value) => { clearTimeout(late); then(value); };
    push
      .receive("ok", once((reply) => { each(reply); resolve(reply); }))
      .receive("error", once((reason) => reject(new Refused("error", reason))))
      .receive("timeout", once(() => reject(new Refused("timeout", null))));
  });
}

/** A client of phoenix.js, which is closed after the test `t`. Without a user, it has no token. */
export function connect(t, node, user, options = {}) {
  const params = user ? { token: tokenOf(user) } : {};
  const client = new PhoenixClient(libraries["phoenix.js 1.8"](), { url: node.socket(), params, timeout: 30_000, ...options });
  t.after(() => client.close());
  return client;
}

/** Sends an event in a joined topic, and returns `{ reply }`, or `{ reason }` after a refusal. */
export function attempt(client, topic, event, payload) {
  return client.push(topic, event, payload).then((reply) => ({ reply }), (error) => {
    if (error.status !== "error") throw error;
    return { reason: error.response.reason };
  });
}

/** Like `attempt`, but tries again after `busy`, which any guard can answer on a busy machine. */
export async function ask(client, topic, event, payload) {
  for (;;) {
    const answer = await attempt(client, topic, event, payload);
    if (answer.reason !== "busy") return answer;
  }
}

/** Joins a topic, and returns it. The library tries again while the guard is busy or not there yet. */
export async function enter(client, topic) {
  await client.join(topic).catch((error) => {
    if (!["busy", "logic_unavailable"].includes(error.response?.reason)) throw error;
  });
  const joined = client.topics.get(topic);
  await until(`a join of ${topic}`, () => joined.joins.length > 0);
  return joined;
}
