// Starts the servers that are compared, with their default settings.
import { spawn } from "node:child_process";
import { connect } from "node:net";
import { Server, eventually, freePorts, launchCluster, launchNode } from "../../../support/js/harness.mjs";

const CONFIG = `
[[socket]]
path = "/socket"
y_websocket = "/yjs"
hocuspocus = "/hocuspocus"

[[channel]]
pattern = "state:*"
kind = "state"
write = "anyone"
tick = "50ms"

[[channel]]
pattern = "doc:*"
kind = "doc"
write = "anyone"
`;

async function tickwire(protocol, path) {
  const server = await Server.start(CONFIG);
  return { protocol, url: server.socket(path), port: server.http, pid: server.process.pid, stop: () => server.stop() };
}

/** A server on Node. */
async function onNode(protocol, script) {
  const [port] = await freePorts(1);
  const args = ["--expose-gc", "--import", "./collect.mjs", script, String(port)];
  const env = { ...process.env, NODE_ENV: "production", HOST: "127.0.0.1", PORT: String(port) };
  const child = spawn(process.execPath, args, { cwd: import.meta.dirname, env, stdio: ["ignore", "ignore", "inherit"] });
  const isOpen = () => new Promise((resolve) => connect(port, "127.0.0.1", () => resolve(true)).on("error", () => resolve(false)));
  await eventually(isOpen, { what: `${script} listens`, stop: () => child.exitCode !== null });
  return { protocol, url: `ws://127.0.0.1:${port}`, pid: child.pid, collects: true, stop: () => child.kill("SIGKILL") };
}

export const servers = {
  "Tickwire": () => tickwire("y-websocket", "/yjs"),
  "Tickwire, Hocuspocus clients": () => tickwire("hocuspocus", "/hocuspocus"),
  "Hocuspocus": () => onNode("hocuspocus", "hocuspocus.mjs"),
  "y-websocket": () => onNode("y-websocket", "node_modules/@y/websocket-server/src/server.js"),
};

/** A cluster of Tickwire. */
export async function startCluster(size) {
  const nodes = await launchCluster(size, (member) => launchNode(CONFIG, member));
  const stop = () => Promise.all(nodes.map((node) => node.stop()));
  return { nodes: nodes.map((node) => ({ port: node.http, pid: node.process.pid })), stop };
}
