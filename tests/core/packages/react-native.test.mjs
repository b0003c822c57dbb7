// An app that Metro bundles with the libraries of the oldest supported React Native, in Hermes, with a real node.
import assert from "node:assert/strict";
import { cpSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { eventually, mint, run, startNode } from "../../support/js/harness.mjs";
import { installProject } from "./project.mjs";
import { blockWebSockets } from "./proxies.mjs";
import { startHermes } from "./react-native/hermes.mjs";

const PACKAGES = [
  "@react-native/metro-config@0.79.7",
  "hermes-engine-cli@0.12.0",
  "react@19.0.0",
  "react-native@0.79.7",
  "react-test-renderer@19.0.0",
];
const BINARIES = process.arch === "x64" && { linux: "linux64-bin", darwin: "osx-bin" }[process.platform];

async function bundleApp(root) {
  cpSync(new URL("react-native", import.meta.url), root, { recursive: true });
  const config = 'module.exports = require("@react-native/metro-config").getDefaultConfig(__dirname);';
  writeFileSync(join(root, "metro.config.js"), config);

  const flags = ["--platform=ios", "--minify=false", "--max-workers=1", "--out=bundle.js"];
  // Metro keeps its cache in the temporary folder.
  const env = { ...process.env, TMPDIR: root };
  await run("node_modules/.bin/metro", ["build", "app.js", ...flags], { cwd: root, env });
  return readFileSync(join(root, "bundle.js"), "utf8");
}

test("in React Native", { skip: !BINARIES && "npm has no Hermes for this machine" }, async (t) => {
  const root = await installProject("react-native", ...PACKAGES);
  const bundle = await bundleApp(root);
  const hermes = join(root, "node_modules/hermes-engine-cli", BINARIES, "hermes");
  const trade = (symbol, last) => ({ symbol, trade: true, last, last_size: "1" });

  for (const transport of ["a WebSocket", "long polling"]) {
    await t.test(`an app follows prices, a logout and a login over ${transport}`, async (t) => {
      const node = await startNode(t, '[auth.anonymous]\nread = false\n[market]\nstale_after = "10m"\n');
      await node.publish(trade("S&P", "1"), trade("7203", "7"));
      const url = transport === "a WebSocket" ? node.url("") : (await blockWebSockets(t, node)).url;
      const token = mint({ sub: "ann", allow: ["*"], exp: Date.now() / 1000 + 600 });
      const app = startHermes(t, hermes, bundle);
      const shows = (prices) => eventually(() => app.screen === `${prices} S&P 1 unknown_symbol`, {
        what: prices,
        within: 60_000,
        detail: () => `${app.screen} ${app.problems}`,
        stop: () => app.problems.length > 0,
      });

      app.call("start", url, token);
      await shows("live 1 1 1 S&P=1 7203=7");
      await node.publish(trade("S&P", "2"));
      await shows("live 2 2 2 S&P=2 7203=7");
      assert.equal(app.events.has("websocketOpen"), transport === "a WebSocket");

      app.call("tw.setToken", null);
      await shows("refused    S&P=undefined 7203=undefined");
      await node.publish(trade("S&P", "3"));
      app.call("tw.setToken", token);
      await shows("live 3 3 3 S&P=3 7203=7");
      assert.deepEqual(app.problems, []);
    });
  }
});
