// QuestDB and Flink run the statements of docs/analytics.md on the rows of sinks. Only `make test-streams` runs this, because they start slowly.
import assert from "node:assert/strict";
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { Daemon, JAVA_OPTIONS, TOOLS, eventually, freePorts, metric, run, startNode, temporaryFolder } from "../../../support/js/harness.mjs";
import { openConnection, tickLog } from "../behaviours.mjs";
import { Kafka } from "../kafka.mjs";

const PAGE = readFileSync(new URL("../../../../docs/analytics.md", import.meta.url), "utf8");

/** The block of SQL that contains a text. */
const statements = (text) => [...PAGE.matchAll(/```sql\n([^]*?)```/g)].map((match) => match[1]).find((sql) => sql.includes(text));

async function startQuestDb(t) {
  const address = `127.0.0.1:${await freePorts(1)}`;
  const root = temporaryFolder();
  mkdirSync(join(root, "conf"));
  const unused = ["http.min", "pg", "line.tcp", "line.udp", "telemetry"].map((part) => `${part}.enabled=false\n`).join("");
  writeFileSync(join(root, "conf/server.conf"), `http.net.bind.to=${address}\nshared.worker.count=1\n${unused}`);
  const query = async (sql) => {
    const answer = await (await fetch(`http://${address}/exec?query=${encodeURIComponent(sql)}`)).json();
    if (answer.error) throw new Error(`${sql}: ${answer.error}`);
    return answer.dataset;
  };
  const java = [...JAVA_OPTIONS, "-Xmx1g", "-cp", join(TOOLS, "questdb/*"), "io.questdb.ServerMain", "-d", root];
  const server = new Daemon("java", java, () => query("SELECT 1"));
  t.after(() => server.kill());
  await server.up();
  return { address, query };
}

test("QuestDB has each quote once, also if two sinks send it", async (t) => {
  const { address, query } = await startQuestDb(t);
  await query(statements("DEDUP UPSERT KEYS"));
  const sink = (name) => `[[sink]]\nname = "${name}"\nkind = "http"\nformat = "line"\ntime = "ts"\nurl = "http://${address}/write"\n`;
  const node = await startNode(t, (data) => tickLog(data) + sink("first") + sink("second"));
  await node.publish(...Array.from({ length: 500 }, (_, index) => ({ symbol: index % 2 ? "BRK.B" : "EURUSD", bid: `${index + 1}.5`, ask: "1000" })));
  await eventually(async () => (await metric(node, "tickwire_sink_rows_total")) === 1_000, { within: 60_000, detail: () => node.log });
  await eventually(async () => (await query("SELECT writerTxn = sequencerTxn FROM wal_tables() WHERE name = 'quotes'"))[0][0], { within: 60_000 });
  assert.deepEqual(await query("SELECT symbol, count(), sum(bid) FROM quotes ORDER BY symbol"), [["BRK.B", 250, 62_875], ["EURUSD", 250, 62_625]]);
});

test("Flink computes windows from the topic of a sink", async (t) => {
  const kafka = await Kafka.start();
  t.after(() => kafka.kill());
  await kafka.create("accepted-quotes");
  const node = await startNode(t, (data) => `${tickLog(data)}[[sink]]\n${openConnection(kafka)}\ntopic = "accepted-quotes"`);
  await node.publish({ symbol: "EURUSD", bid: "1.25", ask: "1.5" }, { symbol: "EURUSD", bid: "1.5", ask: "2" });
  const classes = temporaryFolder();
  const libraries = join(TOOLS, "flink/*");
  await run("javac", ["-proc:none", "-cp", libraries, "-d", classes, new URL("FlinkJob.java", import.meta.url).pathname]);
  const job = statements("'connector' = 'kafka'").replace("kafka:9092", kafka.server);
  // A window closes when later rows arrive.
  const flink = new Daemon("java", [...JAVA_OPTIONS, "-Xmx1g", "-cp", `${classes}:${libraries}`, "FlinkJob", job], async ({ log }) => {
    await node.publish({ symbol: "CLOCK", bid: "1", ask: "1" });
    return /^row EURUSD .*\n/m.test(log);
  });
  t.after(() => flink.kill());
  await flink.up();
  assert.match(flink.log, /^row EURUSD 0\.75$/m);
});
