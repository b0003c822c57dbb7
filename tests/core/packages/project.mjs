// The project into which tests/core/packages/run has installed both packages.
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { createInterface } from "node:readline";
import { PUBLISH_KEY, ROOT, eventually, killAtExit, run } from "../../support/js/harness.mjs";

export const PROJECT = process.env.TEST_PROJECT;

/** Imports a module as a file of the project would. */
export function load(name) {
  const path = join(PROJECT, `${name.replace(/\W/g, "-")}-${process.pid}.mjs`);
  writeFileSync(path, `export * from "${name}";`);
  return import(path);
}

/** Creates a project inside this one, with the package for TypeScript and others that only one test needs. */
export async function installProject(name, ...packages) {
  const root = join(PROJECT, name);
  mkdirSync(root, { recursive: true });
  writeFileSync(join(root, "package.json"), '{"private": true}');

  const { dependencies } = JSON.parse(readFileSync(join(PROJECT, "package.json"), "utf8"));
  const archive = resolve(PROJECT, dependencies["@tickwire/client"].replace("file:", ""));
  await run("npm", ["install", "--no-audit", "--no-fund", "--prefer-offline", archive, ...packages], { cwd: root });
  return root;
}

const [{ Tickwire }, { WebSocket }] = await Promise.all([load("@tickwire/client"), load("ws")]);

/** A client that ends with the test `t`. */
export function client(t, url, options = {}) {
  const tw = new Tickwire(url, { transport: WebSocket, ...options });
  t.after(() => tw.close());
  return tw;
}

/** Starts Python in the project. `lines` collects its output, and `ended()` fails unless it exits with 0. */
export function python(t, ...args) {
  const env = { ...process.env, TICKWIRE_KEY: PUBLISH_KEY, PYTHONUNBUFFERED: "1", PYTHONDONTWRITEBYTECODE: "", PYTHONPYCACHEPREFIX: join(PROJECT, "cache") };
  const child = spawn(join(PROJECT, "venv/bin/python"), args, { cwd: PROJECT, env });
  killAtExit(child);
  t.after(() => child.kill("SIGKILL"));
  const closed = once(child, "close");
  const program = { stdin: child.stdin, lines: [], errors: "" };
  createInterface(child.stdout).on("line", (line) => program.lines.push(line));
  child.stderr.on("data", (text) => (program.errors += text));
  program.until = (what, check) => eventually(check, { what, within: 60_000, detail: () => `${program.lines.slice(-5)}\n${program.errors}`, stop: () => child.exitCode > 0 });
  program.ended = async () => {
    const [code] = await closed;
    if (code !== 0) throw new Error(`Python has ended with ${code}: ${program.errors}`);
    return program.lines;
  };
  return program;
}

export const script = (name) => new URL(`python/${name}.py`, import.meta.url).pathname;

/** The blocks of a page whose fences match. */
export function blocksOf(page, fence) {
  return [...readFileSync(join(ROOT, page), "utf8").matchAll(/^```(.+)\n([^]*?)^```/gm)].filter((block) => fence.test(block[1])).map((block) => block[2]);
}

/** Subscribes, and waits until the state has this status. */
export function reaches(live, status, check = () => true) {
  live.subscribe(() => {});
  return eventually(() => live.get().status === status && check(live.get()) && live.get(), { what: status, within: 30_000, detail: () => JSON.stringify(live.get()) });
}
