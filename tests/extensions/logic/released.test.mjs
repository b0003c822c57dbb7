// The example scripts of the last release still load, and give the results that it lists. They come from the project's history.
import assert from "node:assert/strict";
import { readdirSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { ROOT, run, temporaryFolder, tickwire } from "../../support/js/harness.mjs";
import { LAST_COMMIT, LAST_RELEASE } from "../../support/js/releases.mjs";

test(`the scripts of ${LAST_RELEASE} pass their own tests`, async () => {
  const cwd = temporaryFolder();
  await run("git", ["archive", "--output", join(cwd, "examples.tar"), `${LAST_COMMIT}:examples/logic`], { cwd: ROOT });
  await run("tar", ["-xf", "examples.tar"], { cwd });
  const names = readdirSync(cwd).flatMap((file) => file.match(/^(\w+)\.luau$/)?.[1] ?? []);
  assert.ok(names.length >= 7, `only ${names}`);

  for (const name of names) {
    const cases = ["--calls", join(cwd, `tests/${name}.calls.ndjson`), "--expect", join(cwd, `tests/${name}.results.ndjson`)];
    const { code, stderr } = await tickwire(["logic", "test", join(cwd, `${name}.luau`), ...cases, "--call-time", "1s"]);
    assert.equal(code, 0, stderr);
    assert.match(stderr, /: [1-9]\d* calls?, 0 failed/);
  }
});
