// A disk that a test can fill.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { statfsSync, writeFileSync } from "node:fs";
import { killAtExit, temporaryFolder } from "./harness.mjs";

/** A disk in a mount namespace that ends with the test. Returns its path, or nothing without the right to mount. */
export async function smallDisk(t, mebibytes = 1) {
  const folder = temporaryFolder();
  const script = `mount -t tmpfs -o size=${mebibytes}m tickwire "$0" && echo mounted && exec cat`;
  const holder = spawn("unshare", ["--mount", "sh", "-c", script, folder], { stdio: ["pipe", "pipe", "ignore"] });
  killAtExit(holder);
  t.after(() => holder.kill());
  const isMounted = await Promise.race([once(holder.stdout, "data").then(() => true), once(holder, "close").then(() => false, () => false)]);
  if (!isMounted) t.skip("only root can mount a small disk");
  return isMounted ? `/proc/${holder.pid}/root${folder}` : undefined;
}

/** Takes all free space with the file `filler`. */
export function fill(disk) {
  const { blocks, bsize } = statfsSync(disk);
  assert.throws(() => writeFileSync(`${disk}/filler`, Buffer.alloc((blocks + 1) * bsize)), { code: "ENOSPC" });
}
