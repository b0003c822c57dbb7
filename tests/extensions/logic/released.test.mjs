// The example scripts of each release still load, and give the results that the release lists. They come from the project's history.
import assert from "node:assert/strict";
import { readdirSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { ROOT, run, temporaryFolder, tickwire } from "../../support/js/harness.mjs";
import { RELEASES } from "../../support/js/releases.mjs";

const FIRST_WITH_SCRIPTS = RELEASES.findIndex(({ name }) => name === "0.4.0");
assert.notEqual(FIRST_WITH_SCRIPTS, -1);

for (const { name: release, commit } of RELEASES.slice(FIRST_WITH_SCRIPTS)) {
  test(`the scripts of ${release} pass their own tests`, async () => {
    const cwd = temporaryFolder();
    await run("git", ["archive", "--output", join(cwd, "examples.tar"), `${commit}:examples/logic`], { cwd: ROOT });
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
}
