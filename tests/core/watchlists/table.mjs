// Runs the manual's programs for stock phoenix.js and for an EventSource.
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { EventSource } from "eventsource";
import WebSocket from "ws";
import { ROOT } from "../../support/js/harness.mjs";
import { connect } from "../../support/js/phoenix.mjs";

export const TOPIC = "$watchlist:main";
const MANUAL = readFileSync(join(ROOT, "docs/watchlists.md"), "utf8");
const [TABLE, ON_SOCKET, ON_STREAM] = [...MANUAL.matchAll(/^```js\n([^]*?)^```/gm)].map(([, code]) => code);

const bySymbol = (table) => Object.fromEntries([...table.values()].map(({ symbol, ...row }) => [symbol, row]));

/** Joins a list with these parameters instead of the manual's. `options` are those of phoenix.js, and `compress`. */
export function watch(t, node, params, { compress = false, ...options } = {}) {
  const list = { events: [], states: [] };
  class Transport extends WebSocket {
    constructor(url) {
      super(url, { perMessageDeflate: compress, autoPong: options.autoPong ?? true });
      this.on("upgrade", ({ socket }) => Object.assign(list, { webSocket: this, tcp: socket }));
    }
  }
  const { socket } = connect(t, node, undefined, { transport: Transport, ...options });
  const withParams = { channel: (topic, own) => socket.channel(topic, { ...own(), ...params }) };
  const program = new Function("socket", `${TABLE}${ON_SOCKET}; return { table, channel, isLive };`);
  const { table, channel, isLive } = program(withParams);
  list.isLive = isLive;
  channel.on("rows", (event) => list.events.push(event));
  channel.on("status", ({ state }) => list.states.push({ state, rows: list.rows() }));
  list.rows = () => bySymbol(table);
  list.push = (event, payload) => new Promise((resolve) => {
    channel.push(event, payload).receive("ok", () => resolve("ok")).receive("error", ({ reason }) => resolve(reason));
  });
  return list;
}

export function watchStream(t, origin, { symbols, fields }) {
  class Source extends EventSource {
    constructor(path) {
      super(origin + path);
      t.after(() => this.close());
    }
  }
  const program = new Function("EventSource", `${TABLE}${ON_STREAM}; return { table, follow, isLive };`);
  const { table, follow, isLive } = program(Source);
  follow(new URLSearchParams({ symbols, fields }));
  return { rows: () => bySymbol(table), isLive };
}

export const names = (count, prefix = "S") => Array.from({ length: count }, (_, index) => `${prefix}${index}`);
