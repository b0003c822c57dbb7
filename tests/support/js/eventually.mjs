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
