// The package for Python with pandas, pickle and a Jupyter kernel: python/ecosystem.py.
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { startNode } from "../../support/js/harness.mjs";
import { python, script } from "./project.mjs";

test("in Python's ecosystem", { concurrency: 2 }, async (t) => {
  const node = await startNode(t, '[market]\nstale_after = "10m"\nfields = ["open_interest"]\n');
  // Other suites share the project, and have no use for a kernel.
  await python(t, "-m", "pip", "install", "--quiet", "--no-compile", "ipykernel==7.4.0").ended();

  const names = readFileSync(script("ecosystem"), "utf8").match(/(?<=^def check_)\w+/gm);
  const check = (name) => (t) => python(t, script("ecosystem"), `check_${name}`, node.url("")).ended();
  await Promise.all(names.map((name) => t.test(name.replaceAll("_", " "), check(name))));
});
