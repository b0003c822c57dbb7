// The released versions, which tests/tools/install/versions builds from the project's history.
import assert from "node:assert/strict";
import { existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { launchCluster, startNode } from "./nodes.mjs";
import { TOOLS } from "./programs.mjs";

const LIST = readFileSync(new URL("../../compat/versions.toml", import.meta.url), "utf8");

const [, name, commit] = [...LIST.matchAll(/^name = "(.+)"\ncommit = "(.+)"/gm)].at(-1);

/** The name and the commit of the last release. */
export const LAST_RELEASE = name;
export const LAST_COMMIT = commit;

/** The path of a release's binary. */
export function binaryOf(release) {
  const path = join(TOOLS, "../versions", release, "tickwire");
  assert.ok(existsSync(path), `${path} is missing; make last-release builds it`);
  return path;
}

/** Starts a cluster of three nodes. The first runs the release, and the others the current version. */
export function startMixedCluster(t, release, settings) {
  const programs = [{ path: binaryOf(release) }];
  // With the edition, the release has the defaults of this version.
  const withEdition = (data) => `edition = 2027\n${typeof settings === "function" ? settings(data) : settings}`;
  return launchCluster(3, (member, index) => startNode(t, withEdition, { ...member, program: programs[index] }));
}
