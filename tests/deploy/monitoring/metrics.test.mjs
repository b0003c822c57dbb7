// Runs the expressions of rules and dashboards in a real Prometheus that scrapes a real cluster and its site.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { certificate } from "../../support/js/certificate.mjs";
import { Server, eventually, freePorts, same } from "../../support/js/harness.mjs";
import { RULES, alerts, documented, queries, rules } from "./files.mjs";
import { read } from "./promql.mjs";

/** Labels that Prometheus adds to each series. Without Kubernetes there are only the first two. The last one only exists with several clusters. */
const TARGET = ["job", "instance", "namespace", "pod", "cluster"];
/** Series that Prometheus creates itself. */
const OWN = new Map([["up", []], ["ALERTS", ["alertname", "alertstate", "severity", "certificate", "feed", "outcome", "peer", "queue", "reason", "sink", "site"]]]);
for (const { record } of rules) if (record) OWN.set(record, []);

const folder = mkdtempSync(join(tmpdir(), "tickwire-monitoring-"));
const SITE_KEY = join(folder, "site-key");
const processes = [];
let nodes = [];
let edge;
let prometheus;

function run(program, args) {
  const child = spawn(program, args, { stdio: ["ignore", "ignore", "pipe"] });
  child.log = "";
  child.stderr.on("data", (chunk) => { child.log = (child.log + chunk).slice(-10_000); });
  processes.push(child);
  return child;
}

/** Starts two nodes with a market, stores, a feed whose venue is down, a sink whose receiver is down, and several kinds of clients. */
async function cluster() {
  for (const [name, text] of Object.entries(certificate("127.0.0.1"))) writeFileSync(join(folder, name), text);
  const [closed, ...mesh] = await freePorts(3);
  const [cert, key, ca] = ["tls.crt", "tls.key", "ca.crt"].map((name) => join(folder, name));
  writeFileSync(SITE_KEY, "the-secret-of-the-site-in-the-tests");
  const config = `
[cluster]
discovery = "static"
seeds = [${mesh.map((port) => `"127.0.0.1:${port}"`)}]
tls = { cert = "${cert}", key = "${key}", ca = "${ca}" }
[[auth.key]]
name = "paris"
secret_file = "${SITE_KEY}"
scopes = ["edge"]
allow = ["ticker:*"]
[[channel]]
pattern = "ticker:*"
kind = "ticker"
presence = true
[[feed]]
kind = "simulated"
[[feed]]
kind = "binance"
name = "venue"
url = "ws://127.0.0.1:9"
symbols = ["BTCUSDT"]
[[sink]]
kind = "http"
url = "http://127.0.0.1:${closed}/"
`;
  const start = (port, tls) => {
    const own = [`listen.mesh=127.0.0.1:${port}`, `node.id=node-${port}`, "store.kind=embedded", `store.path=${join(folder, `state-${port}`)}`];
    const log = `tick_log.path=${join(folder, `ticks-${port}`)}`;
    return Server.start(config, [...own, log, ...tls].flatMap((one) => ["--set", one]));
  };
  nodes = await Promise.all([start(mesh[0], []), start(mesh[1], [`listen.tls.cert=${cert}`, `listen.tls.key=${key}`])]);
  const tickwire = process.env.TICKWIRE_BIN;
  const symbols = ["EURUSD", "GBPUSD", "BTCUSDT", "ETHUSDT"];
  run(tickwire, ["watch", ...symbols, "--json", "--url", nodes[0].socket()]);
  run(tickwire, ["watch", ...symbols, "--json", "--ca", ca, "--url", `wss://127.0.0.1:${nodes[1].http}/socket`]);
  run("curl", ["-sN", nodes[0].url("/v1/stream?topics=ticker:EURUSD")]);
}

/** Starts an edge node that follows the first node. */
async function site() {
  const [http, grpc, admin] = await freePorts(3);
  edge = Object.assign(new Server(), { admin, config: join(folder, "edge.toml") });
  writeFileSync(edge.config, `
listen = { http = "127.0.0.1:${http}", grpc = "127.0.0.1:${grpc}", admin = "127.0.0.1:${admin}" }
[edge]
core = ["http://127.0.0.1:${nodes[0].grpc}"]
key_file = "${SITE_KEY}"
path = "${join(folder, "edge")}"
follow = ["ticker:EUR*"]
`);
  const started = edge.up();
  processes.push(edge.process);
  await started;
}

async function ask(path, parameters) {
  const answer = await fetch(`${prometheus}/api/v1/${path}`, { method: parameters && "POST", body: parameters && new URLSearchParams(parameters) });
  const { status, data, error } = await answer.json();
  if (status !== "success") throw new Error(`${JSON.stringify(parameters)}: ${error}`);
  return data;
}

async function observe() {
  const [port] = await freePorts(1);
  const targets = nodes.map(({ admin }, index) => ({ targets: [`127.0.0.1:${admin}`], labels: { namespace: "test", pod: `tickwire-${index}` } }));
  // JSON is valid YAML.
  writeFileSync(join(folder, "prometheus.yml"), JSON.stringify({
    global: { scrape_interval: "1s", evaluation_interval: "1s" },
    rule_files: [RULES],
    scrape_configs: [
      { job_name: "tickwire", static_configs: targets },
      { job_name: "site", static_configs: [{ targets: [`127.0.0.1:${edge.admin}`], labels: { namespace: "test", pod: "site-0" } }] },
    ],
  }));
  const child = run(`${process.env.TICKWIRE_TOOLS}/prometheus`, [
    `--config.file=${join(folder, "prometheus.yml")}`, `--storage.tsdb.path=${join(folder, "data")}`, `--web.listen-address=127.0.0.1:${port}`,
  ]);
  prometheus = `http://127.0.0.1:${port}`;
  // Waits for as much data as the shortest rate interval needs.
  const seen = async () => (await ask("query", { query: "count_over_time(tickwire_ready[1m]) > 12" })).result.length === nodes.length + 1;
  await eventually(() => seen().catch(() => false), { within: 40_000, what: "Prometheus knows the cluster", detail: () => child.log, stop: () => child.exitCode !== null });
}

before(async () => {
  await cluster();
  await site();
  await observe();
});

after(async () => {
  for (const child of processes.filter(({ exitCode, signalCode }) => exitCode === null && signalCode === null)) {
    child.kill("SIGKILL");
    await once(child, "exit");
  }
  await Promise.all(nodes.map((node) => node.stop()));
  rmSync(folder, { recursive: true });
});

/** The metrics that the nodes export, with their labels. */
async function exported() {
  const found = new Map();
  for (const { admin } of [...nodes, edge]) {
    const text = await (await fetch(`http://127.0.0.1:${admin}/metrics`)).text();
    const types = new Map([...text.matchAll(/^# TYPE (\w+) (\w+)$/gm)].map(([, name, type]) => [name, type]));
    for (const [, name, labels = ""] of text.matchAll(/^(\w+)(?:\{(.*)\})? [^ ]+$/gm)) {
      const family = name.replace(/_(bucket|sum|count)$/, "");
      const own = types.get(family) === "histogram" ? family : name;
      found.set(own, new Set([...(found.get(own) ?? []), ...[...labels.matchAll(/(\w+)="/g)].map(([, label]) => label)]));
    }
  }
  return found;
}

test("docs/metrics.md lists the labels of all metrics", async () => {
  const found = await exported();
  assert.ok(found.size > 80, `${found.size}`);
  for (const [name, labels] of found) {
    assert.deepEqual([...labels].filter((label) => label !== "le").sort(), [...(documented.get(name) ?? ["not documented"])].sort(), name);
  }
});

const expressions = [
  ...rules.map(({ alert, record, expr }) => ({ place: alert ?? record, expr, legendFormat: "" })),
  ...queries.map((one) => ({
    ...one,
    // Replaces the variables, as Grafana does.
    expr: one.expr.replaceAll("$__rate_interval", "10s").replaceAll("$cluster", ".*").replaceAll("$namespace", "test").replaceAll("$job", "tickwire|site").replaceAll("$instance", ".*"),
  })),
];

test("rules and panels only use metrics and labels that the server exports", async () => {
  const found = await exported();
  // Some metrics only appear after their first event. tests/core/it/tidy.rs compares the complete list with the code.
  const labelsOf = (metric) => {
    const family = metric.replace(/_(bucket|sum|count)$/, "");
    const labels = OWN.get(metric) ?? found.get(metric) ?? found.get(family) ?? documented.get(metric) ?? documented.get(family);
    return labels && new Set([...labels, ...TARGET, ...(metric.endsWith("_bucket") ? ["le"] : [])]);
  };
  for (const { place, expr } of expressions) {
    const { selectors, groupings } = read(expr);
    assert.ok(selectors.length > 0, `${place}: ${expr}`);
    for (const { metric, labels } of selectors) {
      const known = labelsOf(metric);
      assert.ok(known, `${place}: nothing exports ${metric}`);
      for (const label of labels) assert.ok(known.has(label), `${place}: ${metric} has no label ${label}`);
    }
    for (const { labels, selectors } of groupings) {
      for (const label of labels) assert.ok(selectors.some((metric) => labelsOf(metric).has(label)), `${place}: nothing has the label ${label} in ${expr}`);
    }
  }
});

test("Prometheus can evaluate every expression, and most return data", async () => {
  const empty = [];
  for (const { place, expr, legendFormat } of expressions) {
    const { result } = await ask("query", { query: expr });
    const { selectors, filters } = read(expr);
    const series = await Promise.all(selectors.map(({ text }) => ask("series", { "match[]": text })));
    if (result.length === 0) {
      assert.ok(filters || series.some((some) => some.length === 0), `${place}: no data from ${expr}`);
      if (!filters) empty.push(place);
    }
    for (const [, label] of legendFormat.matchAll(/{{(\w+)}}/g)) {
      for (const { metric } of result) assert.ok(label in metric, `${place}: its lines have no ${label}`);
    }
  }
  // Refusals, crashes and similar events do not occur in a healthy cluster.
  assert.ok(empty.length < expressions.length / 6, empty.join("\n"));
});

const active = async () => (await ask("alerts")).alerts.map(({ labels }) => labels.alertname);
/** Waits until an alert is pending. It only fires after the time in its rule. */
const isPending = (name) => eventually(async () => (await active()).includes(name), { what: `${name} is pending` });
/** Alerts that a slow or full machine can cause. */
const OF_THE_MACHINE = ["TickwireFeedStale", "TickwireLagHigh", "TickwireMemoryHigh"];

test("a healthy cluster has no alerts, and the loss of one node and of all nodes cause different ones", async () => {
  const { groups } = await ask("rules");
  const loaded = groups.flatMap((group) => group.rules);
  assert.equal(loaded.length, rules.length);
  assert.ok(alerts.length > 10);
  for (const { name, health, lastError } of loaded) assert.equal(health, "ok", `${name}: ${lastError}`);
  // A scrape that takes more than a second makes a node look down until the next one.
  await same("no alerts", async () => (await active()).filter((name) => !OF_THE_MACHINE.includes(name)), []);
  await nodes[1].down("SIGKILL");
  await isPending("TickwireNodeDown");
  await nodes[0].down("SIGKILL");
  await isPending("TickwireUnavailable");
});
