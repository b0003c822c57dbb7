import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";

/** Waits until `check` returns a truthy value, and returns it. The error contains `what`. Checks often at first, then five times a second. */
export async function eventually(check, { what = "it", within = 15_000, detail = () => "", stop = () => false } = {}) {
  const deadline = Date.now() + within;
  let last;
  for (let pause = 25; Date.now() < deadline && !stop(); pause = Math.min(pause * 1.5, 200)) {
    try {
      const value = await check();
      if (value) return value;
      last = value;
    } catch (error) {
      last = error;
    }
    await sleep(pause);
  }
  throw new Error(`timed out after ${within} ms: ${what} (last: ${last}) ${detail()}`);
}

/** Waits for a condition as long as a busy machine can need. The error has the end of the logs of `nodes`. */
export function until(what, check, nodes = []) {
  return eventually(check, { what, within: 60_000, detail: () => nodes.map((node) => `\n${node.name}: ${node.log.slice(-2_000)}`).join("") });
}

/** Waits until `read` returns the expected value. */
export const same = (what, read, expected, nodes) => until(what, async () => assert.deepEqual(await read(), expected) ?? true, nodes);
