// Finds and runs programs, and cleans up after them.
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";
import { eventually } from "./eventually.mjs";

export const ROOT = new URL("../../../", import.meta.url).pathname;
export const TOOLS = process.env.TICKWIRE_TOOLS ?? join(ROOT, "target/tools");
export const TICKWIRE = process.env.TICKWIRE_BIN ?? join(ROOT, "target/debug/tickwire");
/** Python with chdb, duckdb, pandas and pyarrow. */
export const PYTHON = join(TOOLS, "analytics/bin/python");
/** A Java server of a test lives for a minute, so a quick start counts more than its final speed. */
export const JAVA_OPTIONS = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xshare:auto", "-XX:-UsePerfData", "-Djava.net.preferIPv4Stack=true"];
/** Whether this is the long run of `make test-streams`. */
export const IS_FULL = process.env.TICKWIRE_STREAMS === "all";

const folders = [];
const running = new Set();
process.on("exit", () => {
  for (const child of running) child.kill("SIGKILL");
  for (const folder of folders) rmSync(folder, { recursive: true, force: true, maxRetries: 3 });
});
// The test runner ends a file with a signal after its timeout. Without a handler, the servers would stay.
for (const signal of ["SIGTERM", "SIGINT"]) process.on(signal, () => process.exit(1));

/** A new folder, which is removed when the tests of this file end. */
export function temporaryFolder() {
  folders.push(mkdtempSync(join(tmpdir(), "tickwire-test-")));
  return folders.at(-1);
}

// Nodes keep their data in the user's home by default.
process.env.XDG_DATA_HOME = temporaryFolder();
delete process.env.STATE_DIRECTORY;

/** Runs a program to its end, and returns `{ stdout, stderr }`. If it fails, the error has them and `code`. */
export function run(program, args, options = {}) {
  return promisify(execFile)(program, args, { maxBuffer: 256 << 20, ...options });
}

/** Kills a child process when the tests of this file end. */
export function killAtExit(child) {
  running.add(child);
  child.on("exit", () => running.delete(child));
}

/** A process whose latest output is in `log`. It is killed when the tests of this file end. */
export class LoggedProcess {
  spawn(program, args, options) {
    this.log = "";
    this.process = spawn(program, args, { stdio: ["ignore", "pipe", "pipe"], ...options });
    this.exited = once(this.process, "exit");
    killAtExit(this.process);
    for (const stream of [this.process.stdout, this.process.stderr]) {
      stream.on("data", (chunk) => { this.log = (this.log + chunk).slice(-100_000); });
    }
  }
}

/** A server that a test can kill and start again. */
export class Daemon extends LoggedProcess {
  /** @param {(daemon: Daemon) => unknown} isReady is asked until it returns a truthy value */
  constructor(program, args, isReady, options = {}) {
    super();
    Object.assign(this, { program, args, isReady, options });
  }

  async up() {
    this.spawn(this.program, this.args, this.options);
    await eventually(() => this.isReady(this), {
      what: `${this.program} is ready`,
      within: 180_000,
      detail: () => this.log,
      stop: () => this.process.exitCode !== null,
    });
    return this;
  }

  async kill(signal = "SIGKILL") {
    this.process?.kill(signal);
    await this.exited;
  }
}

/** Writes a file into a new folder, and returns its path. */
export function fileWith(name, content) {
  const path = join(temporaryFolder(), name);
  writeFileSync(path, content);
  return path;
}
