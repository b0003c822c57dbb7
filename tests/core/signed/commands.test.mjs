// Commands read prices themselves, so they must know which symbols are signed.
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { test } from "node:test";
import { fileWith, startNode, temporaryFolder, tickwire } from "../../support/js/harness.mjs";
import { get } from "../shares/market.mjs";
import { embedded, settings } from "./cluster.mjs";

const ADMIN_KEY = "a-key-that-only-administers-this-node";
const DAYS = fileWith("WTI.csv", "date,open,high,low,close\n2020-01-02,2,3,0,1\n2020-01-03,0,0,0,0\n2020-01-06,1,1,-2,-2\n");

test("an import needs only the scope admin", async (t) => {
  const node = await startNode(t, settings(["WTI"], `[[auth.key]]\nname = "admin"\nsecret = "${ADMIN_KEY}"\nscopes = ["admin"]\n`));
  const { code, stderr } = await tickwire(["import", DAYS, "--to", node.url(""), "--key", ADMIN_KEY]);
  assert.equal(code, 0, stderr);
  assert.deepEqual((await get(node, "/v1/bars/WTI?interval=1d")).bars.map((bar) => bar.low), ["0", "0", "-2"]);
});

test("an import waits for the signed symbols, and does not guess them", async (t) => {
  const statuses = [429, 503, 500];
  const methods = new Set();
  const proxy = createServer((request, response) => {
    methods.add(request.method);
    response.writeHead(request.url === "/v1/fields" ? statuses.shift() : 200).end("{}");
  }).listen(0, "127.0.0.1");
  t.after(() => proxy.close());
  await once(proxy, "listening");

  const { code, stderr } = await tickwire(["import", DAYS, "--to", `http://127.0.0.1:${proxy.address().port}`, "--key", ADMIN_KEY]);
  assert.notEqual(code, 0);
  assert.match(stderr, /500 Internal/);
  assert.ok(!methods.has("POST"));
});

test("a venue's zero is a price, and its empty price is none", async () => {
  const profile = fileWith("venue.toml", `url = "ws://127.0.0.1:1"
[[read]]
when = { s = "{symbol}" }
fields = { bid = "b", bid_size = "B", ask = "a", ask_size = "A" }
`);
  const messages = ["-1", "0", ""].map((b) => JSON.stringify({ s: "WTI", b, B: "5", a: "4", A: "2" }));
  const recording = fileWith("messages.ndjson", messages.join("\n"));

  const { stdout, stderr } = await tickwire(["feed", "try", profile, "--recording", recording, "--signed", "WTI"]);
  assert.deepEqual(stdout.trim().split("\n").map((line) => JSON.parse(line).bid ?? null), ["-1", "0", null], stderr);
});

test("an empty market gets a size only if its symbol is signed", async () => {
  const profile = fileWith("venue.toml", `url = "ws://127.0.0.1:1"
[[read]]
when = { s = "{symbol}" }
fields = { bid = "b", bid_size = "B", ask = "a", ask_size = "A" }
`);
  const messages = ["WTI", "GOLD"].map((s) => JSON.stringify({ s, b: "0", B: "0", a: "0", A: "0" }));
  const recording = fileWith("messages.ndjson", messages.join("\n"));

  const { stdout, stderr } = await tickwire(["feed", "try", profile, "--recording", recording, "--signed", "WTI"]);
  const sizes = stdout.trim().split("\n").map((line) => JSON.parse(line).bid_size);
  assert.deepEqual(sizes, ["0", undefined], stderr);
});

test("a backup keeps signed prices", async (t) => {
  const node = await startNode(t, settings(["WTI"]));
  await node.publish({ symbol: "WTI", last: "-36.98" });
  await node.down();
  const backup = fileWith("backup.ndjson", (await tickwire(["store", "export", "--offline", "-c", node.config])).stdout);

  const folder = temporaryFolder();
  const config = fileWith("restored.toml", embedded(folder));
  const { code, stderr } = await tickwire(["store", "import", backup, "-c", config]);
  assert.equal(code, 0, stderr);

  const restored = await startNode(t, settings(["WTI"], "", () => embedded(folder)));
  assert.equal((await get(restored, "/v1/quotes/WTI")).last, "-36.98");
});
