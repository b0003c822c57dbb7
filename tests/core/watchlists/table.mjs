// Runs the manual's program for stock phoenix.js.
import { readFileSync } from "node:fs";
import { join } from "node:path";
import WebSocket from "ws";
import { ROOT } from "../../support/js/harness.mjs";
import { connect } from "../../support/js/phoenix.mjs";

export const TOPIC = "$watchlist:main";
const [, PROGRAM] = readFileSync(join(ROOT, "docs/watchlists.md"), "utf8").match(/^```js\n([^]*?)^```/m);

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
  const { table, channel } = new Function("socket", `${PROGRAM}; return { table, channel };`)(withParams);
  channel.on("rows", (event) => list.events.push(event));
  channel.on("status", ({ state }) => list.states.push({ state, rows: list.rows() }));
  list.rows = () => Object.fromEntries([...table.values()].map(({ symbol, ...row }) => [symbol, row]));
  list.push = (event, payload) => new Promise((resolve) => {
    channel.push(event, payload).receive("ok", () => resolve("ok")).receive("error", ({ reason }) => resolve(reason));
  });
  return list;
}

export const names = (count, prefix = "S") => Array.from({ length: count }, (_, index) => `${prefix}${index}`);
