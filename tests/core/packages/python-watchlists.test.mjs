// Runs each check of python/watchlists.py with its own node, behind a proxy. The check controls both over HTTP.
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { connect, createServer } from "node:net";
import { json } from "node:stream/consumers";
import { test } from "node:test";
import { PUBLISH_KEY, mint, startNode } from "../../support/js/harness.mjs";
import { Hop } from "../../support/js/hop.mjs";
import { python, script } from "./project.mjs";
import { serve } from "./proxies.mjs";

/** It refuses upgrades if `blocksUpgrades` is set, and breaks the connection in place of the next response that contains `loses`. */
async function startProxy(t, port, state) {
  const proxy = createServer({ noDelay: true }, (socket) => {
    state.sockets += 1;
    const upstream = connect({ port, host: "127.0.0.1", noDelay: true });
    socket.on("data", (bytes) => {
      if (state.blocksUpgrades && bytes.includes("/websocket")) socket.end("HTTP/1.1 403 Forbidden\r\nconnection: close\r\n\r\n");
      else upstream.write(bytes);
    });
    upstream.on("data", (bytes) => {
      state.isCompressed ||= bytes.includes("permessage-deflate");
      if (!state.loses || !bytes.includes(state.loses)) return socket.write(bytes);
      state.loses = null;
      socket.destroy();
    });
    socket.on("error", () => {}).on("close", () => upstream.destroy());
    upstream.on("error", () => {}).on("close", () => socket.end());
  });
  await once(proxy.listen(0, "127.0.0.1"), "listening");
  t.after(() => proxy.close());
  return proxy.address().port;
}

async function run(t, name) {
  const hop = new Hop();
  const proxyState = { sockets: 0 };
  const exp = Math.floor(Date.now() / 1000) + 3600;
  let node;
  const commands = {
    async start(settings = "") {
      node = await startNode(t, `[market]\nstale_after = "10m"\n${settings}`);
      return `http://127.0.0.1:${await startProxy(t, await hop.relay(t, node.http), proxyState)}`;
    },
    restart: () => node.restart("SIGKILL"),
    publish: (symbols, bid) => node.publish(...symbols.map((symbol) => ({ symbol, bid, ask: "9" }))),
    listed: async () => Number(/^tickwire_watchlist_rows(?:\{.*\})? (\d+)/m.exec(await (await fetch(`http://127.0.0.1:${node.admin}/metrics`)).text())[1]),
    // Its `iat` makes the client renew it each second.
    token: (...symbols) => mint({ sub: "ann", exp, iat: exp - 2, allow: symbols.map((symbol) => `ticker:${symbol}`) }),
    key: () => PUBLISH_KEY,
    proxy: (changes) => Object.assign(proxyState, changes),
    silence: () => hop.silence(),
    mend: () => hop.mend(),
  };
  const control = await serve(t, async (request, response) => {
    const [command, ...values] = await json(request);
    response.end(JSON.stringify((await commands[command](...values)) ?? null));
  });
  await python(t, script("watchlists"), `check_${name}`, control).ended();
}

test("watchlists in Python", { concurrency: 3 }, async (t) => {
  const names = [...readFileSync(script("watchlists"), "utf8").matchAll(/^async def check_(\w+)/gm)].map((match) => match[1]);
  await Promise.all(names.map((name) => t.test(name.replaceAll("_", " "), (t) => run(t, name))));
});
