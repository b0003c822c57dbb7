// Pushes scripts to nodes with `tickwire logic`.
import assert from "node:assert/strict";
import { join } from "node:path";
import { operate } from "./operator.mjs";
import { fileWith } from "./programs.mjs";

export const EXAMPLES = new URL("../../../examples/logic/", import.meta.url).pathname;

/** Limits that an innocent script does not reach in a debug build on a busy machine. */
export const GENEROUS = '[logic]\ncall_time = "1s"\ncpu = 2.0\nwait = "30s"\n';

/** Runs `tickwire logic` against a node, like `tickwire`. */
export function logic(node, ...args) {
  return operate(node, "logic", ...args);
}

/** Pushes a file, which must succeed. Returns the id of the version when all nodes run it. */
export async function pushFile(node, path, ...args) {
  const { code, stdout, stderr } = await logic(node, "push", path, ...args);
  assert.equal(code, 0, stderr);
  const [, id] = stdout.match(/^[\w.-]+@([0-9a-f]{8})\n$/) ?? assert.fail(`the push printed ${stdout}`);
  return id;
}

/** Pushes Luau under a name, like `pushFile`. */
export function push(node, name, source, ...args) {
  return pushFile(node, fileWith(`${name}.luau`, source), ...args);
}

/** Pushes a file of examples/logic, like `pushFile`. */
export function pushExample(node, name, ...args) {
  return pushFile(node, join(EXAMPLES, `${name}.luau`), ...args);
}
