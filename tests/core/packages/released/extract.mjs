// Extracts the releases from the project's history into a folder, and prints the paths of the test files to run.
//
// These are the files of the last release. One that is unchanged since then, with all its programs, is left to the
// suite that already runs it. TEST_OLD_RELEASES=1 selects all files of all releases.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { appendFileSync, cpSync, existsSync, mkdirSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { ROOT } from "../../../support/js/harness.mjs";
import { LAST_RELEASE, RELEASES } from "../../../support/js/releases.mjs";
import { EXCEPTIONS } from "./exceptions.mjs";
import { RELEASED_TESTS } from "./releases.mjs";

const HARNESS = "tests/support/js";
const UPGRADE = "tests/core/packages/released/upgrade.mjs";
const git = (...args) => execFileSync("git", args, { cwd: ROOT, maxBuffer: Infinity });

function extract(commit, checkout) {
  mkdirSync(checkout);
  execFileSync("tar", ["-x", "-C", checkout], { input: git("archive", commit, "--", ".", ":!crates") });
  // One of the tests reads the history itself.
  writeFileSync(join(checkout, ".git"), `gitdir: ${git("rev-parse", "--absolute-git-dir")}`);
  for (const path of ["tests/node_modules", "clients/typescript/node_modules"]) {
    symlinkSync(join(ROOT, path), join(checkout, path));
  }
}

/** Only the current harness knows how to wait for the current server, and which releases have been built. */
function replaceHarness(checkout, modules) {
  for (const path of [HARNESS, UPGRADE, "tests/compat/versions.toml"]) {
    cpSync(join(ROOT, path), join(checkout, path), { recursive: true });
  }
  appendFileSync(join(checkout, HARNESS, "harness.mjs"), `export { mint } from "../../../${UPGRADE}";\n`);
  appendFileSync(join(checkout, HARNESS, "releases.mjs"), `export { needsRelease } from "../../../${UPGRADE}";\n`);

  for (const [old, current] of Object.entries(modules)) {
    writeFileSync(join(checkout, old), `export * from ${JSON.stringify(join(checkout, HARNESS, current))};\n`);
  }
}

function expectFailure(path, assertion) {
  const parts = readFileSync(path, "utf8").split(assertion);
  assert.equal(parts.length, 2, `${path} must contain this assertion of exceptions.mjs exactly once: ${assertion}`);
  const advice = "this assertion holds again; remove it from exceptions.mjs";
  writeFileSync(path, parts.join(`assert.throws(() => ${assertion}, assert.AssertionError, "${advice}")`));
}

/** In a page of the manual, only the blocks of code count. */
function hasChanged(commit, path) {
  if (!existsSync(join(ROOT, path))) return true;
  if (!path.endsWith(".md")) return git("diff", "--name-only", commit, "--", path).length > 0;
  const codeOf = (page) => String(page).match(/^```[^]*?^```/gm)?.join("\n");
  return codeOf(git("show", `${commit}:${path}`)) !== codeOf(readFileSync(join(ROOT, path)));
}

function selectFiles(commit, { folder, tests, long }) {
  const locate = (path) => (path.startsWith("/") ? path.slice(1) : join(folder, path));
  if (process.env.TEST_OLD_RELEASES) return [...Object.keys(tests), ...long].map(locate);
  const isDue = (file) => [file, ...tests[file]].some((path) => hasChanged(commit, locate(path)));
  const due = Object.keys(tests).filter(isDue);
  // A suite without any test fails.
  return (due.length > 0 ? due : ["cases.test.mjs"]).map(locate);
}

assert.ok(LAST_RELEASE in RELEASED_TESTS, `add ${LAST_RELEASE} to tests/core/packages/released/releases.mjs`);
const checkouts = process.argv[2];
const releases = process.env.TEST_OLD_RELEASES ? Object.keys(RELEASED_TESTS) : [LAST_RELEASE];
const files = new Set();

for (const release of releases) {
  const entry = RELEASED_TESTS[release];
  const { commit } = RELEASES.find(({ name }) => name === release);
  const checkout = join(checkouts, release);
  extract(commit, checkout);
  replaceHarness(checkout, entry.harness);
  for (const file of selectFiles(commit, entry)) files.add(join(checkout, file));
}

for (const { release, file, assertion } of EXCEPTIONS.filter(({ release }) => releases.includes(release))) {
  const path = join(checkouts, release, file);
  expectFailure(path, assertion);
  files.add(path);
}

console.log([...files].join("\n"));
