// Gives a test file a network of its own, in which the standard ports are free and it can have further addresses.
import { execFileSync, spawnSync } from "node:child_process";

const UNSHARE = ["--map-root-user", "--net"];

/** An address of that network which does not count as loopback. */
export const OTHER_ADDRESS = "192.0.2.1";

/** Runs this file again in a new network namespace, and exits with it. Returns false in the namespace, or else why there is none. */
export function enterOwnNetwork() {
  if (process.env.IS_IN_OWN_NETWORK) {
    for (const args of [["link", "set", "lo", "up"], ["address", "add", `${OTHER_ADDRESS}/32`, "dev", "lo"]]) execFileSync("ip", args);
    return false;
  }
  if (spawnSync("unshare", [...UNSHARE, "ip", "link", "set", "lo", "up"]).status !== 0) return "needs a network namespace, and ip";
  const env = { ...process.env, IS_IN_OWN_NETWORK: "1" };
  process.exit(spawnSync("unshare", [...UNSHARE, process.execPath, ...process.execArgv, process.argv[1]], { stdio: "inherit", env }).status ?? 1);
}
