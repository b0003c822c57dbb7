// Uses a node as its operator does: commands, metrics, the log and reloads.
import { readFileSync, writeFileSync } from "node:fs";
import { eventually, until } from "./eventually.mjs";
import { TICKWIRE, run } from "./programs.mjs";
import { PUBLISH_KEY } from "./server.mjs";

const adminKeyOf = (node) => node.adminKey ?? PUBLISH_KEY;

/** Runs `tickwire`, and returns `{ code, stdout, stderr }`, also if it fails. */
export function tickwire(args, options = {}) {
  return run(TICKWIRE, args, options).then(
    ({ stdout, stderr }) => ({ code: 0, stdout, stderr }),
    (error) => {
      if (typeof error.code !== "number") throw error;
      return { code: error.code, stdout: error.stdout, stderr: error.stderr };
    },
  );
}

/** Runs a command against the admin port of a node, like `tickwire`. */
export function operate(node, ...args) {
  return tickwire([...args, "--admin", `http://127.0.0.1:${node.admin}`], { env: { ...process.env, TICKWIRE_KEY: adminKeyOf(node) } });
}

/** The output of `tickwire observe`, once no node is too busy to answer within the deadline of that command. */
export async function observeText(node, view, ...flags) {
  const { code, stdout, stderr } = await until(`all nodes in the view ${view}`, async () => {
    const answer = await operate(node, "observe", view, "--once", ...flags);
    const isPartial = /"missing":\[[^\]]*"timeout"/.test(answer.stdout) || answer.stderr.includes("is missing: it does not answer");
    return !isPartial && answer;
  }, [node]);
  if (code !== 0) throw new Error(stderr);
  return stdout;
}

export const observeRows = async (node, view, ...flags) => JSON.parse(await observeText(node, view, "--json", ...flags)).rows;

/** The entries of a node's log that have this message. */
export function logged(node, message) {
  return node.log.split("\n").slice(0, -1).filter((line) => line.startsWith('{"timestamp"')).map((line) => JSON.parse(line))
    .filter((entry) => entry.message === message);
}

/** The sum of the series of a metric that have these labels. */
export async function metric(node, name, labels = {}) {
  const text = await (await fetch(`http://127.0.0.1:${node.admin}/metrics`)).text();
  const hasLabels = (line) => Object.entries(labels).every(([label, value]) => line.includes(`${label}="${value}"`));
  const lines = text.split("\n").filter((line) => (line.startsWith(`${name} `) || line.startsWith(`${name}{`)) && hasLabels(line));
  return lines.reduce((sum, line) => sum + Number(line.split(" ").at(-1)), 0);
}

/** Sends a request to the admin port, with the admin key. */
export function fetchAdmin(node, path, options = {}) {
  return fetch(`http://127.0.0.1:${node.admin}${path}`, { ...options, headers: { authorization: `Bearer ${adminKeyOf(node)}`, ...options.headers } });
}

/** The node's description of itself, with `feeds` and `sinks`. */
export async function describe(node) {
  return (await fetchAdmin(node, "/cluster")).json();
}

export async function feedsOf(node) {
  return (await describe(node)).feeds;
}

export function rewind(node, kind, name, to) {
  return run(TICKWIRE, ["rewind", kind, name, "--to", to, "--admin", `http://127.0.0.1:${node.admin}`, "--key", adminKeyOf(node)]);
}

/** Whether a node is ready, and the text of its checks. */
export async function readiness(node) {
  const answer = await fetch(`http://127.0.0.1:${node.admin}/readyz?verbose`);
  return { isReady: answer.ok, checks: await answer.text() };
}

/** Replaces a text in the configuration of a node, and waits until the node has accepted or refused it. */
export async function reload(node, text, replacement) {
  const reloads = () => metric(node, "tickwire_config_reloads_total");
  const before = await reloads();
  if (!readFileSync(node.config, "utf8").includes(text)) throw new Error(`the configuration lacks ${text}`);
  requestReload(node, (settings) => settings.replace(text, replacement));
  await eventually(async () => (await reloads()) > before, { what: "a reload", detail: () => node.log });
}

export const reloadAll = (nodes, text, replacement) => Promise.all(nodes.map((node) => reload(node, text, replacement)));

/** Changes the configuration of a node, and asks it to read the file again. */
export function requestReload(node, change = (text) => text) {
  writeFileSync(node.config, change(readFileSync(node.config, "utf8")));
  node.process.kill("SIGHUP");
}
