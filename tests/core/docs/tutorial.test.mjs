// Runs docs/tutorial from its first command to its last. Only the ports and the path of the clone differ from the text.
import assert from "node:assert/strict";
import { mkdirSync, symlinkSync } from "node:fs";
import { join, resolve } from "node:path";
import { test } from "node:test";
import { ROOT, TICKWIRE, TOOLS, eventually, freePorts, temporaryFolder } from "../../support/js/harness.mjs";
import { Shell } from "./tutorial/shell.mjs";
import { matches, readSteps } from "./tutorial/steps.mjs";
import { Visitor } from "./tutorial/visitor.mjs";

const [FIRST_PORT, WEB_PORT, LAST_PORT] = [4000, 4080, 4120];

/** The distance from the tutorial's ports to free ones. They move together, because `tickwire init` derives its ports from the first. */
async function portOffset() {
  const span = LAST_PORT - FIRST_PORT;
  const consecutive = async () => {
    const ports = await freePorts(span + 1);
    return ports[span] - ports[0] === span && ports[0];
  };
  return (await eventually(consecutive, { what: "a range of ports is free" })) - FIRST_PORT;
}

/** The prerequisites: a clone after `make packages`, and an environment with the programs on its PATH. */
function prerequisites() {
  const clone = temporaryFolder();
  mkdirSync(join(clone, "bin"));
  const links = {
    deploy: "deploy",
    target: process.env.CARGO_TARGET_DIR ?? "target",
    "bin/tickwire": TICKWIRE,
    "bin/prometheus": join(TOOLS, "prometheus"),
  };
  for (const [name, target] of Object.entries(links)) symlinkSync(resolve(ROOT, target), join(clone, name));
  const inherited = Object.entries(process.env).filter(([name]) => !/^(TICKWIRE|NODE_TEST)_/.test(name));
  return { clone, env: { ...Object.fromEntries(inherited), PATH: `${clone}/bin:${process.env.PATH}` } };
}

/** Runs a step, checks it against the page, and returns its output. */
async function perform(shell, { commands, shown, fails, retry }) {
  const attempt = async () => {
    const result = await shell.run(commands);
    assert.ok(matches(shown, result.output), `the page shows:\n${shown}\nbut the output is:\n${result.output}`);
    assert.equal(result.failed, fails, `${fails ? "no" : "a"} command failed:\n${result.output}`);
    return result;
  };
  const { output } = await (retry ? eventually(attempt, { what: "the output matches", within: 60_000 }) : attempt());
  return output.trim();
}

test("the tutorial works from its first command to its last", async (t) => {
  const offset = await portOffset();
  const { clone, env } = prerequisites();
  const steps = readSteps((text) => text.replace(/(?<![.\w])4[01]\d\d\b/g, (port) => Number(port) + offset).replace("~/tickwire", clone));
  const directory = temporaryFolder();
  const shell = new Shell(directory, env);
  const visitor = new Visitor(WEB_PORT + offset, join(directory, "tickwire-tutorial/secrets/tls.crt"));
  t.after(() => shell.kill());
  t.after(() => visitor.close());

  for (const step of steps) {
    try {
      const output = await perform(shell, step);
      if (step.browser) await visitor[step.browser](output);
    } catch (error) {
      const logs = await shell.run("tail -n 10 data/*.log").then(({ output }) => output, () => "the shell does not respond");
      assert.fail(`docs/tutorial/${step.place}: ${error.message}\n${logs}`);
    }
  }
  assert.equal(await shell.exit(), false, "the last step leaves a process running");
});

test("the comparison of the tutorial's output ignores only what varies", () => {
  assert.ok(matches('{"seq":1,"bid":"1.08431"}', '{"seq":25,"bid":"1.08377"}'));
  assert.ok(matches("first\n…\n", "first\nsecond\n"));
  for (const [shown, output] of [['"2650.10"', '"2650.11"'], ['"1.08431"', "null"], ["nodes ready: 3", "nodes ready: 2"], ["", "error"], ["ok\n…", "error\nok\n"]]) {
    assert.ok(!matches(shown, output), `${shown} matches ${output}`);
  }
});
