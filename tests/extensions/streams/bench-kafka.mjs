// Compares the CPU time of a feed from Kafka with kcat, which only reads the same topic. QUOTES and RUNS set the size.
import { execFileSync } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { metric, run, startNode, temporaryFolder } from "../../support/js/harness.mjs";
import { openConnection, tickLog } from "./behaviours.mjs";
import { Kafka } from "./kafka.mjs";

const QUOTES = Number(process.env.QUOTES ?? 2_000_000);
const RUNS = Number(process.env.RUNS ?? 3);
const SYMBOLS = 1_000;
const TICKS_PER_SECOND = Number(execFileSync("getconf", ["CLK_TCK"]));

function cpuSeconds({ process: { pid } }) {
  const [user, system] = readFileSync(`/proc/${pid}/stat`, "utf8").split(") ").at(-1).split(" ").slice(11, 13);
  return (Number(user) + Number(system)) / TICKS_PER_SECOND;
}

async function fill(kafka) {
  await kafka.create("quotes", 4);
  const file = join(temporaryFolder(), "quotes");
  writeFileSync(file, Array.from({ length: QUOTES }, (_, index) => {
    const symbol = `S${index % SYMBOLS}`;
    const pips = 10_000 + (index * 7_919) % 89_000;
    return `${symbol}|{"symbol":"${symbol}","bid":"1.${pips}","ask":"1.${pips + 7}"}\n`;
  }).join(""));
  await run("kcat", ["-P", "-b", kafka.server, "-t", "quotes", "-K", "|", "-X", "enable.idempotence=true", "-l", file]);
}

async function kcatSeconds(kafka) {
  const { stderr } = await run("bash", ["-c", `TIMEFORMAT="%U %S"; time kcat -C -q -e -b ${kafka.server} -t quotes >/dev/null`]);
  return stderr.trim().split("\n").at(-1).split(" ").reduce((sum, seconds) => sum + Number(seconds), 0);
}

/** The time includes the start of the node, as with kcat. */
async function feedSeconds(kafka, group, ack) {
  const feed = `[[feed]]\n${openConnection(kafka)}\ntopics = ["quotes"]\nstart = "oldest"\ngroup = "${group}"\nack = "${ack}"`;
  const node = await startNode({ after: () => {} }, (data) => (ack === "logged" ? tickLog(data) : "") + feed);
  // A new broker refuses this question until it has loaded its groups.
  while ((await kafka.committed("quotes", group).catch((error) => (error.retriable ? 0 : Promise.reject(error)))) < QUOTES) {
    if (node.process.exitCode !== null) throw new Error(node.log);
    await sleep(250);
  }
  const seconds = cpuSeconds(node);
  const accepted = await metric(node, "tickwire_feed_quotes_total");
  if (accepted !== QUOTES) throw new Error(`the feed has accepted ${accepted} of ${QUOTES} quotes`);
  await node.stop();
  return seconds;
}

const kafka = await Kafka.start();
await fill(kafka);
const seconds = { kcat: [], stamped: [], logged: [] };
for (let round = 0; round < RUNS; round++) {
  seconds.kcat.push(await kcatSeconds(kafka));
  for (const ack of ["stamped", "logged"]) seconds[ack].push(await feedSeconds(kafka, `${ack}-${round}`, ack));
}
const median = (values) => values.toSorted((a, b) => a - b)[values.length >> 1];
console.log(`${QUOTES} quotes of ${SYMBOLS} symbols in 4 partitions, median of ${RUNS} runs`);
for (const [name, values] of Object.entries(seconds)) {
  const ratio = (median(values) / median(seconds.kcat)).toFixed(1);
  console.log(`${name.padEnd(8)} ${Math.round(QUOTES / median(values))} quotes per CPU second, ${ratio} times the CPU of kcat`);
}
process.exit(0);
