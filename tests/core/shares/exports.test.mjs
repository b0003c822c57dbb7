// An export proves that it is whole.
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { readdirSync } from "node:fs";
import { test } from "node:test";
import { PUBLISH_KEY, TICKWIRE, fileWith, formCluster, operate, startNode, temporaryFolder, tickwire, until } from "../../support/js/harness.mjs";
import { configOf, embedded, exportAfterBurst, restore } from "./exports.mjs";

const verify = (text) => tickwire(["store", "verify", fileWith("backup.jsonl", text)]);
const pipe = (folder, input) => spawnSync(TICKWIRE, ["store", "import", ...configOf(folder)], { input, encoding: "utf8" });

/** An export in the format of 0.5.0. */
const oldExport = (value, length = 4) => Array.from({ length }, (_, index) => `{"key":"k/${index}","stamp":"1.1.1.1","value":"${value}"}\n`).join("");

/** The lines of a new export with four records. */
async function linesWith(value) {
  const folder = temporaryFolder();
  await restore(folder, oldExport(value));
  return (await tickwire(["store", "export", "--offline", ...configOf(folder)])).stdout.split(/(?<=\n)/);
}

test("an export that is not whole changes nothing, from a file or a pipe", async () => {
  const [a, b, c, d] = await linesWith("AAAA");
  const other = await linesWith("BBBB");
  for (const [text, cause] of [
    ["", /is empty/],
    [a + b, /truncated after record 2/],
    [a + b.slice(0, 30), /line 2: .*truncated/],
    [c + d, /line 1: expected record 1 .* found record 3/],
    [a + b + d, /line 3: expected record 3/],
    [a + b.replace("AAAA", "AAAB") + c + d, /line 2: the checksum/],
    [a + b.replace('"}', '.end"}'), /line 2: the checksum/],
    [a + b + other[2] + other[3], /line 3: the checksum/],
    [a + b + other.join(""), /line 3: .* found record 1/],
    [a + oldExport("AAAA"), /line 2: record 2 has no checksum/],
  ]) {
    const folder = temporaryFolder();
    for (const { code, status, stderr } of [await restore(folder, text), pipe(folder, text), await verify(text)]) {
      assert.equal(code ?? status, 1, text);
      assert.match(stderr, cause);
    }
    assert.deepEqual(readdirSync(folder), []);
  }
  assert.match((await restore(temporaryFolder(), b + c, "--no-verify")).stderr, /^2 values stored/);
});

test("whole exports can be concatenated and reformatted", async () => {
  const text = (await linesWith("AAAA")).join("");
  const both = text + text.replaceAll("\n", "\r\n").replaceAll('":', '": ');
  assert.equal((await verify(both)).stdout, "ok: 8 records in 2 complete exports\n");
  assert.match(pipe(temporaryFolder(), text).stderr, /^4 values stored/);
});

test("an export of an earlier release imports with a note", async () => {
  const { code, stderr } = await restore(temporaryFolder(), oldExport("AAAA"));
  assert.equal(code, 0);
  assert.match(stderr, /4 records cannot be verified.*4 values stored/s);
  assert.equal((await verify(oldExport("AAAA"))).code, 1);
});

test("the export of a running node has the bars that readers have seen", async (t) => {
  const node = await startNode(t, embedded);
  await formCluster([node]);
  await exportAfterBurst(t, node);
});

test("a full store is exported only on request", async (t) => {
  const folder = temporaryFolder();
  await restore(folder, oldExport("AAAA".repeat(350_000), 17));
  const node = await startNode(t, `${embedded(folder)}bytes = "16MiB"\n`);
  await until("the store is full", () => node.log.includes("has reached store.bytes"), [node]);
  const refused = await operate(node, "store", "export");
  assert.notEqual(refused.code, 0);
  assert.match(refused.stderr, /the store is full.*--saved-only/);
  const saved = await tickwire(["store", "export", "--saved-only", "--admin", `http://127.0.0.1:${node.admin}`, "--key", PUBLISH_KEY], { maxBuffer: 64 << 20 });
  assert.match(saved.stdout.slice(-100), /\.end"}\n$/);
});
