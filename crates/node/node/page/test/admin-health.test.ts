import { expect, it } from "vitest";
import { tilesOf } from "../src/admin/figures";
import { checkCluster, levelOf, type Cluster, type List } from "../src/admin/health";
import type { Row } from "../src/admin/port";

const list = (...rows: Row[]): List => ({ rows, missing: [] });
const node = (changed: Row): Pick<Cluster, "nodes"> => ({ nodes: list({ node: "n1", state: "ready", has_store: true, symbols: 2, symbols_live: 2, ...changed }) });
const HEALTHY: Cluster = { ...node({}), feeds: list(), streams: list(), sites: list(), tasks: list(), logic: list() };

it.each<[string, Partial<Cluster>]>([
  ["a feed that runs on another node", { ...node({ problems: ["feed fx: standby"] }), feeds: list({ feed: "fx", state: "standby" }, { feed: "fx", state: "up" }) }],
  ["a closed market", node({ symbols_live: 0, symbols_closed: 2 })],
  ["a venue with rare trades", { streams: list({ stream: "feed fx trades", state: "up", lag_s: 900 }) }],
  ["a node that was drained", { nodes: list(...HEALTHY.nodes.rows, { node: "n2", state: "stopped", left_s: 3 }) }],
])("sees no problem in %s", (_, changed) => {
  expect(checkCluster({ ...HEALTHY, ...changed })).toEqual([]);
});

it.each<[string, string, Partial<Cluster>]>([
  ["n1: feed fx: reconnecting", "feeds", node({ problems: ["feed fx: reconnecting"] })],
  ["n1: a new check: fails", "nodes", node({ problems: ["a new check: fails"] })],
  ["n1: updates wait up to 500 ms", "nodes", node({ lag_p99_ms: 500 })],
  ["n1: memory is 90 % full", "memory", node({ memory_used_bytes: 9, memory_limit_bytes: 10 })],
  ["n1: the store is 90 % full", "history", node({ store_bytes: 9, store_bytes_max: 10 })],
  ["n1: history: the store is full", "history", node({ problems: ["history: the store is full"], store_bytes: 10, store_bytes_max: 10 })],
  ["n1: changes have waited 30 s to be saved", "history", node({ store_lag_s: 30 })],
  ["n1: no owner responds for 1 symbol", "nodes", node({ symbols_unreachable: 1 })],
  ["Recent bars that n2 has saved are missing", "history", node({ history_missing: ["n2"] })],
  ["All prices are stale", "feeds", node({ symbols_live: 0 })],
  ["No node runs the feed fx", "feeds", { feeds: list({ feed: "fx", state: "standby" }) }],
  ["sink db is blocked: denied", "streams", { streams: list({ stream: "sink db", state: "blocked", last_error: "denied" }) }],
  ["feed fx ticks/0 is 90 s behind", "streams", { streams: list({ stream: "feed fx ticks/0", state: "reading", waiting: 5, lag_s: 90 }) }],
  ["site oslo is absent", "sites", { sites: list({ site: "oslo", state: "absent" }) }],
  ["task sync is restarting", "tasks", { tasks: list({ task: "sync", state: "restarting" }) }],
  ["script spread is paused", "logic", { logic: list({ script: "spread", state: "paused" }) }],
])("reports '%s' with a link to %s", (text, view, changed) => {
  expect(checkCluster({ ...HEALTHY, ...changed })).toMatchObject([{ level: "problem", text, view }]);
});

it.each<[string, Partial<Cluster>]>([
  ["no nodes", { nodes: list() }],
  ["a node that has not reported", node({ has_store: undefined, symbols_live: undefined })],
  ["a list that failed", { streams: null }],
  ["a list that lacks a node", { streams: { rows: [], missing: [{ node: "n2", reason: "timeout" }] } }],
  ["a truncated list", { streams: list(...Array.from({ length: 1000 }, () => ({}))) }],
])("does not claim that all is well with %s", (_, changed) => {
  const cluster = { ...HEALTHY, ...changed };
  const findings = checkCluster(cluster);
  expect([levelOf(findings), tilesOf(cluster, findings).history.level]).toEqual(["unknown", "unknown"]);
});
