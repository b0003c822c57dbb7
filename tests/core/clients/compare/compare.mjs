// Compares documents with Hocuspocus and the server of y-websocket, measures shared states, and prints a table:
//
//   npm ci && TICKWIRE_BIN=path node compare.mjs
//
// LOADS="typing memory" measures only these. RUNS=3, SECONDS_EACH=10 and SERVERS="Tickwire,y-websocket" can be set too.
//
// As for the other measurements, the server has core 0 and the load has core 1, except for memory and for the cluster.
import { fork } from "node:child_process";
import { setTimeout as sleep } from "node:timers/promises";
import { Usage, median, pin } from "./machine.mjs";
import { servers, startCluster } from "./servers.mjs";

const { LOADS, RUNS = 3, SECONDS_EACH = 10, SERVERS = "Tickwire,y-websocket,Hocuspocus" } = process.env;
const seconds = Number(SECONDS_EACH);
const names = SERVERS.split(",");

/** A measurement begins when other programs use less than this, or after some minutes. */
const OTHERS_MAX = 0.3;
const PATIENCE_SECONDS = 120;

/** Runs a load in its own process, and returns the result. */
async function load(name, settings, core) {
  const child = fork(`${import.meta.dirname}/load.mjs`);
  if (core !== undefined) pin(child.pid, core);
  const result = new Promise((resolve, reject) => {
    child.once("message", resolve);
    child.once("exit", (code) => reject(new Error(`the load ${name} failed with exit code ${code}`)));
  });
  child.send({ load: name, ...settings });
  return result;
}

/** Starts a server for one load. */
async function withServer(start, name, settings, isPinned = true) {
  pin(process.pid, isPinned ? "0" : "0,1");
  const { stop, ...server } = await start();
  try {
    return await load(name, { server, ...settings }, isPinned ? "1" : undefined);
  } finally {
    await stop();
  }
}

const typing = (rate) => (start) => withServer(start, "typing", { documents: 50, clients: 4, rate, seconds });

async function memory(start) {
  const clients = await withServer(start, "memory", { documents: 1000, isEmpty: true }, false);
  const all = await withServer(start, "memory", { documents: 1000 }, false);
  return { client: clients.soon, soon: all.soon - clients.soon, atRest: all.atRest - clients.soon, others: all.others };
}

async function cells() {
  pin(process.pid, "0,1");
  const { stop, nodes } = await startCluster(3);
  try {
    return await load("cells", { nodes, players: 1000, cells: 50, seconds });
  } finally {
    await stop();
  }
}

const whole = (value) => Math.round(value).toLocaleString("en-US");
const short = (value) => value.toFixed(value < 10 ? 2 : 0);
const kilo = (value) => short(value / 1000);

/** The rows for editors that type at this rate. Of some values, more is better. */
const typingRows = (rate) => [
  {
    title: `50 documents, 4 editors each, ${rate} letters/s from each editor: letters per server CPU second`,
    key: "letters",
    format: whole,
    isMoreBetter: true,
    goal: "2 × the better one",
  },
  { title: "… cores that the server uses", key: "cores", format: short },
  { title: "… until the others get a letter, p50, ms", key: "p50", format: short, goal: "not above the others" },
  { title: "… p99, ms", key: "p99", format: short, goal: "not above the others" },
];

/** Each measurement runs on all servers or only on Tickwire, and fills some rows of the table. */
const measurements = [
  { name: "typing", run: typing(10), isCompared: true, rows: typingRows(10) },
  { name: "typing", run: typing(50), isCompared: true, rows: typingRows(50) },
  {
    name: "memory",
    run: memory,
    isCompared: true,
    rows: [
      { title: "1,000 open documents of 2,000 letters: KB for each, 15 s after the last letter", key: "soon", format: kilo },
      { title: "… 2 minutes later", key: "atRest", format: kilo, goal: "a fifth of the better one" },
      { title: "… KB for a client alone", key: "client", format: kilo },
    ],
  },
  {
    name: "cursors",
    run: (start) => withServer(start, "cursors", { clients: 20, moves: 20 }),
    isCompared: true,
    rows: [{ title: "20 clients, one cursor moves: messages from the server", key: "messages", format: whole, goal: "19" }],
  },
  {
    name: "game",
    run: (start) => withServer(start, "game", { players: 100, share: 0.7, seconds }),
    rows: [
      { title: "100 players in one state, 70 move in each tick of 50 ms: KB of a message", key: "plain", format: kilo, goal: "3" },
      { title: "… deflated", key: "deflated", format: kilo, goal: "1" },
    ],
  },
  {
    name: "cells",
    run: cells,
    rows: [
      { title: "1,000 players in 50 states on three nodes: moves/s", key: "moves", format: whole },
      { title: "… messages/s to the clients", key: "messages", format: whole },
      { title: "… until the others get a move, with a tick of 50 ms, p50, ms", key: "p50", format: short },
      { title: "… p99, ms", key: "p99", format: short },
      { title: "… cores that the three nodes use together", key: "cores", format: short },
    ],
  },
];

/** Waits for other programs to pause. */
async function quiet() {
  for (const deadline = performance.now() + PATIENCE_SECONDS * 1000; performance.now() < deadline; ) {
    const usage = new Usage();
    await sleep(2000);
    if (usage.read().others < OTHERS_MAX) return;
  }
}

const chosen = measurements.filter(({ name }) => !LOADS || LOADS.split(" ").includes(name)).map((it) => ({ ...it, results: {} }));
const others = [];
for (let run = 0; run < Number(RUNS); run++) {
  // Each run begins with another server.
  const order = names.map((_, index) => names[(index + run) % names.length]);
  for (const { name, run: measure, isCompared, results } of chosen) {
    for (const server of isCompared ? order : names.slice(0, 1)) {
      // Memory hardly depends on other programs.
      if (name !== "memory") await quiet();
      const result = await measure(servers[server]);
      (results[server] ??= []).push(result);
      others.push(result.others);
      console.error(`run ${run + 1}, ${name}, ${server}: ${JSON.stringify(result)}`);
    }
  }
}

/** The median, and the lowest and the highest run. */
function spread(values, format) {
  const [middle, low, high] = [median(values), Math.min(...values), Math.max(...values)].map(format);
  return low === high ? middle : `${middle} (${low} to ${high})`;
}

/** How many times better the first server is than this one. Only runs that followed each other are compared. */
function ratio(results, name, { key, isMoreBetter, goal }) {
  if (name === names[0] || !goal?.includes("the")) return "";
  const ratios = results[name].map((result, run) => result[key] / results[names[0]][run][key]);
  return `, ${median(ratios.map((it) => (isMoreBetter ? 1 / it : it))).toFixed(1)}×`;
}

console.log(`| | ${names.join(" | ")} | goal |\n|${" --- |".repeat(names.length + 2)}`);
for (const { rows, results } of chosen) {
  for (const row of rows) {
    const cells = names.map((name) => (results[name] ? spread(results[name].map((it) => it[row.key]), row.format) + ratio(results, name, row) : ""));
    console.log(`| ${[row.title, ...cells, row.goal ?? ""].join(" | ")} |`);
  }
}
console.log(`\nMedians of ${RUNS} runs, with the lowest and the highest. Other programs used ${spread(others, short)} cores.`);
process.exit();
