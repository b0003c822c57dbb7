// Runs a cluster whose clients, symbols, rooms and nodes come and go, and fails if the memory of the nodes that stay grows: node soak.mjs MINUTES
import { setTimeout as sleep } from "node:timers/promises";
import WebSocket from "ws";
import { PUBLISH_KEY, Server, fetchAdmin, freePorts } from "../../support/js/harness.mjs";

const minutes = Number(process.argv[2] ?? 40);
const CLIENTS = 40;
/** Joins of a client before it disconnects, and its pause after that. In 40 minutes, there are more than a million joins. */
const JOINS = 25;
const PAUSE_MS = 1000;
/** Symbols that get quotes at a time, and the seconds after which others replace them. */
const SYMBOLS = 50;
const SYMBOL_SECONDS = 60;
const SAMPLE_SECONDS = 15;
const RESTART_SECONDS = 120;
/** In this share of the time, caches fill. */
const WARM_UP = 0.25;
/** More growth than this per join or leave is a leak. */
const LEAK_BYTES = 25;

const SETTINGS = `
[[channel]]
pattern = "ticker:*"
kind = "ticker"

[[channel]]
pattern = "room:*"
kind = "room"
write = "anyone"
broadcast = ["said"]
history = 20
presence = true

[market]
ring_bytes = 4000000
`;

const headers = { "content-type": "application/json", authorization: `Bearer ${PUBLISH_KEY}` };
const counts = { joins: 0, leaves: 0, sockets: 0, symbols: 0, restarts: 0, errors: 0 };
let isRunning = true;

async function startCluster() {
  const mesh = await freePorts(3);
  const seeds = mesh.map((port) => `"127.0.0.1:${port}"`).join(", ");
  const start = (port, index) => {
    const set = { "node.id": `"soak-${index + 1}"`, "listen.mesh": `"127.0.0.1:${port}"`, "cluster.discovery": '"static"', "cluster.seeds": `[${seeds}]` };
    return Server.start(SETTINGS, Object.entries(set).flatMap(([key, value]) => ["--set", `${key}=${value}`]));
  };
  return Promise.all(mesh.map(start));
}

/** The topics that clients join now. They change every second. */
function topics() {
  const now = Math.floor(Date.now() / 1000);
  const symbol = () => `ticker:${symbolAt(now - Math.floor(Math.random() * SYMBOL_SECONDS), Math.floor(Math.random() * SYMBOLS))}`;
  const room = () => `room:${now}-${Math.floor(Math.random() * 100)}`;
  return [...new Set(Array.from({ length: JOINS }, (_, index) => (index % 2 ? symbol() : room())))];
}

const symbolAt = (second, index) => `S${Math.floor(second / SYMBOL_SECONDS)}-${index}`;

/** One connection: joins topics, says something, leaves them, and disconnects. */
async function visit(server) {
  const socket = new WebSocket(`${server.socket()}/websocket?vsn=2.0.0`);
  const replies = new Map();
  const closed = new Promise((resolve) => socket.once("close", () => {
    for (const reply of replies.values()) reply();
    resolve();
  }));
  socket.on("error", () => (counts.errors += 1));
  socket.on("message", (data) => {
    const [, ref, , event, payload] = JSON.parse(data);
    if (event !== "phx_reply") return;
    if (payload.status !== "ok") counts.errors += 1;
    replies.get(ref)?.(payload.status === "ok");
  });
  await Promise.race([new Promise((open) => socket.once("open", open)), closed]);
  counts.sockets += 1;
  let next = 0;
  const ask = (join, topic, event, payload = {}) => {
    const ref = String(++next);
    const replied = new Promise((resolve) => replies.set(ref, resolve));
    if (socket.readyState === WebSocket.OPEN) socket.send(JSON.stringify([join ?? ref, ref, topic, event, payload]));
    else replies.get(ref)();
    return replied.then((isOk) => (isOk ? ref : null));
  };
  const asked = await Promise.all(topics().map(async (topic) => [await ask(null, topic, "phx_join"), topic]));
  const joined = asked.filter(([ref]) => ref !== null);
  counts.joins += joined.length;
  await Promise.all(joined.filter(([, topic]) => topic.startsWith("room")).map(([ref, topic]) => ask(ref, topic, "said", { text: "x".repeat(100) })));
  const left = await Promise.all(joined.map(([ref, topic]) => ask(ref, topic, "phx_leave")));
  counts.leaves += left.filter((ref) => ref !== null).length;
  socket.close();
  await closed;
}

async function visitAgainAndAgain(server) {
  while (isRunning) {
    await visit(server);
    await sleep(PAUSE_MS);
  }
}

async function publish(server) {
  let newest = null;
  while (isRunning) {
    const now = Math.floor(Date.now() / 1000);
    const quotes = Array.from({ length: SYMBOLS }, (_, index) => ({ symbol: symbolAt(now, index), bid: 1 + Math.random(), ask: 3 }));
    await fetch(server.url("/v1/quotes"), { method: "POST", headers, body: JSON.stringify(quotes) }).then((answer) => answer.text()).catch(() => (counts.errors += 1));
    if (newest !== quotes[0].symbol) {
      newest = quotes[0].symbol;
      counts.symbols += SYMBOLS;
      // The ones before the last are no longer needed.
      const old = Array.from({ length: SYMBOLS }, (_, index) => symbolAt(now - 2 * SYMBOL_SECONDS, index));
      await Promise.all(old.map((symbol) => fetch(server.url(`/v1/quotes/${symbol}`), { method: "DELETE", headers }).then((answer) => answer.text()).catch(() => {})));
    }
    await sleep(200);
  }
}

async function restart(server) {
  while (isRunning) {
    await sleep(RESTART_SECONDS * 1000);
    if (!isRunning) return;
    await server.restart(counts.restarts % 2 ? "SIGKILL" : "SIGTERM");
    counts.restarts += 1;
  }
}

/** The memory of a node by part, in bytes. */
async function memory(server) {
  const answer = await fetchAdmin(server, `/observe/memory?node=${encodeURIComponent(server.args.find((it) => it.startsWith("node.id=")).slice(9, -1))}`);
  const { rows } = await answer.json();
  return Object.fromEntries(rows.map(({ part, bytes }) => [part, bytes]));
}

const total = ({ kernel: _, ...parts }) => Object.values(parts).reduce((sum, bytes) => sum + bytes, 0);
const mebibytes = (bytes) => `${(bytes / 2 ** 20).toFixed(1)} MiB`;

/** The slope of the line that fits the points best. */
function slope(points) {
  const mean = (values) => values.reduce((sum, value) => sum + value, 0) / values.length;
  const [x, y] = [0, 1].map((axis) => mean(points.map((point) => point[axis])));
  const part = (of) => points.reduce((sum, point) => sum + (point[0] - x) * of(point), 0);
  return part((point) => point[1] - y) / part((point) => point[0] - x);
}

const nodes = await startCluster();
const [stays, alsoStays, restarts] = nodes;
const work = [publish(stays), restart(restarts), ...Array.from({ length: CLIENTS }, (_, index) => visitAgainAndAgain(index % 2 ? stays : alsoStays))];
const samples = [[], []];
const [start, end] = [Date.now(), Date.now() + minutes * 60_000];
while (Date.now() < end) {
  await sleep(Math.min(SAMPLE_SECONDS * 1000, end - Date.now()));
  const found = await Promise.all([stays, alsoStays].map(memory));
  found.forEach((parts, index) => samples[index].push({ at: Date.now(), turns: counts.joins + counts.leaves, parts }));
  const shown = found.map((parts) => mebibytes(total(parts))).join(", ");
  console.log(`${((Date.now() - start) / 60_000).toFixed(1)} min: ${shown}; ${JSON.stringify(counts)}`);
}
isRunning = false;
await Promise.race([Promise.all(work), sleep(10_000)]);
await Promise.all(nodes.map((node) => node.stop()));

let hasLeak = false;
for (const [index, all] of samples.entries()) {
  const warm = all.filter(({ at }) => at >= start + WARM_UP * (end - start));
  const perTurn = slope(warm.map(({ turns, parts }) => [turns, total(parts)]));
  const isLeak = perTurn > LEAK_BYTES;
  hasLeak ||= isLeak;
  const parts = Object.entries(warm.at(-1).parts).map(([part, bytes]) => `${part} ${mebibytes(warm[0].parts[part])} → ${mebibytes(bytes)}`);
  console.log(`node ${index + 1}: ${perTurn.toFixed(1)} bytes for each join or leave${isLeak ? ", which is a leak" : ""}; ${parts.join(", ")}`);
}
const isBroken = counts.errors > counts.joins / 1000 || counts.joins === 0;
if (isBroken) console.log("too many joins, messages or requests have failed");
process.exit(hasLeak || isBroken ? 1 : 0);
