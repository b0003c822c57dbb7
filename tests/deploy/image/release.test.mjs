// Builds the files of a release, signs them with a temporary key, and verifies them with the commands in docs/install.md.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { appendFileSync, cpSync, mkdtempSync, readFileSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test } from "node:test";

const root = new URL("../../../", import.meta.url).pathname;
const folder = mkdtempSync(join(tmpdir(), "tickwire-release-"));
const [images, files, key, signers] = ["images", "files", "key", "allowed_signers"].map((name) => join(folder, name));
after(() => rmSync(folder, { recursive: true }));

const run = (command, ...args) => execFileSync(command, args, { cwd: files, encoding: "utf8", stdio: ["ignore", "pipe", "pipe"] });
const [, verify] = readFileSync(join(root, "docs/install.md"), "utf8").match(/## Verifying a release\n.*?```sh\n(.*?)```/s);

before(() => {
  cpSync(process.env.TICKWIRE_IMAGES, images, { recursive: true });
  writeFileSync(join(images, "tickwire.cdx.json"), "{}");
  execFileSync("ssh-keygen", ["-q", "-t", "ed25519", "-N", "", "-f", key]);
  writeFileSync(signers, `releases namespaces="tickwire-release" ${readFileSync(`${key}.pub`)}`);
  execFileSync(join(root, "deploy/release"), [images, files, "1.2.3", key, signers], { stdio: ["ignore", "ignore", "pipe"] });
  cpSync(signers, join(files, "allowed_signers"));
});

test("a release contains binaries, the chart and a bill of materials", () => {
  const [binaries] = readdirSync(files).filter((name) => name.includes("linux"));
  assert.match(binaries, /^tickwire-1\.2\.3-linux-(amd64|arm64)\.tar\.gz$/);
  const program = run("tar", "--list", "--file", binaries).split("\n").find((name) => name.endsWith("/tickwire"));
  assert.ok(program);
  assert.match(run("tar", "--extract", "--to-stdout", "--file", "tickwire-1.2.3.tgz", "tickwire/Chart.yaml"), /^name: tickwire$/m);
  assert.ok(readdirSync(files).includes("tickwire-1.2.3.cdx.json"));
});

test("the documented commands verify a release and detect changed files", () => {
  assert.match(run("bash", "-ec", verify), /Good "tickwire-release" signature[^]*tickwire-1\.2\.3\.tgz: OK/);
  appendFileSync(join(files, "tickwire-1.2.3.tgz"), "x");
  assert.throws(() => run("bash", "-ec", verify), /tickwire-1\.2\.3\.tgz: FAILED|did NOT match/);
  const sums = join(files, "SHA256SUMS");
  writeFileSync(sums, run("bash", "-c", "sha256sum *.tgz"));
  assert.throws(() => run("bash", "-ec", verify), /Could not verify signature|incorrect signature/i);
});
