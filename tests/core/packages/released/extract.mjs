// Extracts the last release from the project's history into a folder, and prints the paths of the test files to run.
//
// A file that is unchanged since then, with all its programs, is left to the suite that already runs it.
// TEST_WHOLE_RELEASE=1 selects all files, also the long ones.
import { execFileSync } from "node:child_process";
import { appendFileSync, cpSync, existsSync, mkdirSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { ROOT } from "../../../support/js/harness.mjs";
import { LAST_COMMIT } from "../../../support/js/releases.mjs";
import { FOLDER, LONG_TESTS, TESTS } from "./tests.mjs";

const HARNESS = "tests/support/js";
const UPGRADE = "tests/core/packages/released/upgrade.mjs";
const git = (...args) => execFileSync("git", args, { cwd: ROOT, maxBuffer: Infinity });

function extract(checkout) {
  mkdirSync(checkout);
  execFileSync("tar", ["-x", "-C", checkout], { input: git("archive", LAST_COMMIT, "--", ".", ":!crates") });
  // One of the tests reads the history itself.
  writeFileSync(join(checkout, ".git"), `gitdir: ${git("rev-parse", "--absolute-git-dir")}`);
  for (const path of ["tests/node_modules", "clients/typescript/node_modules"]) {
    symlinkSync(join(ROOT, path), join(checkout, path));
  }
}

/** Only the current harness knows how to wait for the current server, and which releases have been built. */
function replaceHarness(checkout) {
  for (const path of [HARNESS, UPGRADE, "tests/compat/versions.toml"]) {
    cpSync(join(ROOT, path), join(checkout, path), { recursive: true });
  }
  appendFileSync(join(checkout, HARNESS, "harness.mjs"), `export { mint } from "../../../${UPGRADE}";\n`);
  appendFileSync(join(checkout, HARNESS, "releases.mjs"), `export { needsRelease } from "../../../${UPGRADE}";\n`);
}

/** In a page of the manual, only the blocks of code count. */
function hasChanged(path) {
  if (!existsSync(join(ROOT, path))) return true;
  if (!path.endsWith(".md")) return git("diff", "--name-only", LAST_COMMIT, "--", path).length > 0;
  const codeOf = (page) => String(page).match(/^```[^]*?^```/gm)?.join("\n");
  return codeOf(git("show", `${LAST_COMMIT}:${path}`)) !== codeOf(readFileSync(join(ROOT, path)));
}

function selectFiles() {
  const locate = (path) => (path.startsWith("/") ? path.slice(1) : join(FOLDER, path));
  if (process.env.TEST_WHOLE_RELEASE) return [...Object.keys(TESTS), ...LONG_TESTS].map(locate);

  const isDue = (file) => [file, ...TESTS[file]].some((path) => hasChanged(locate(path)));
  const due = Object.keys(TESTS).filter(isDue);
  // A suite without any test fails.
  return (due.length > 0 ? due : ["cases.test.mjs"]).map(locate);
}

const checkout = join(process.argv[2], "release");
extract(checkout);
replaceHarness(checkout);
for (const file of selectFiles()) console.log(join(checkout, file));
