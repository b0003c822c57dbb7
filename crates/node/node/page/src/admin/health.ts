/** Finds the problems of a cluster in the lists of the admin port. The thresholds are those of the supplied alert rules. */

import { ROWS_MAX_FOR_CHECKS, type Answer, type Row } from "./port";
import { count, formatSeconds, missingText, needsAttention, sum } from "./values";

const LAG_MS_MAX = 250;
const STORE_LAG_S_MAX = 10;
const FEED_LAG_S_MAX = 60;
const SINK_LAG_S_MAX = 300;
const USAGE_MAX = 0.8;

/** The lists that are checked. */
export const LISTS = ["nodes", "feeds", "streams", "sites", "tasks", "logic"] as const;

export type List = Pick<Answer, "rows" | "missing">;

/** `null` stands for a list that could not be read. */
export type Cluster = Readonly<Record<(typeof LISTS)[number], List | null>> & { readonly nodes: List };

export type Level = "ok" | "unknown" | "problem";

/** A tile of the overview. */
export type Area = "nodes" | "feeds" | "prices" | "clients" | "delay" | "history";

export interface Finding {
  readonly level: Exclude<Level, "ok">;
  readonly area: Area;
  /** The view with the details. */
  readonly view: string;
  readonly text: string;
}

type Place = Pick<Finding, "area" | "view">;

const NODES: Place = { area: "nodes", view: "nodes" };
const FEEDS: Place = { area: "feeds", view: "feeds" };
const HISTORY: Place = { area: "history", view: "history" };
const SINKS: Place = { area: "history", view: "streams" };

/** Where a problem that a node reports belongs, by the name of its check. */
const CHECKS: readonly (readonly [RegExp, Place])[] = [
  [/^feed /, FEEDS],
  [/^(store|bars|history):/, HISTORY],
  [/^tick log:/, SINKS],
  [/^(queue for the )?core:/, { area: "nodes", view: "sites" }],
  [/ too slowly, up to /, { area: "clients", view: "late" }],
  [/^\d.* too slowly/, { area: "clients", view: "sockets" }],
];

/** The parts that the checks of a node do not cover: their list, the column with their name, and the states that need attention. */
const PARTS = [
  { view: "sites", name: "site", states: ["silent", "absent"] },
  { view: "tasks", name: "task", states: ["restarting", "blocked"] },
  { view: "logic", name: "script", states: ["paused", "unavailable"] },
] as const;

const problem = (place: Place, text: string): Finding => ({ ...place, level: "problem", text });
const unknown = (place: Place, text: string): Finding => ({ ...place, level: "unknown", text });

export function levelOf(findings: readonly Finding[]): Level {
  if (findings.some(({ level }) => level === "problem")) return "problem";
  return findings.length > 0 ? "unknown" : "ok";
}

/** The nodes that are members of the cluster now. */
export function members(nodes: readonly Row[]): Row[] {
  return nodes.filter(({ left_s }) => left_s === undefined);
}

/** Whether a node has responded with the state of its prices and its store. */
export function reportsAll(node: Row): boolean {
  return node.has_store !== undefined;
}

/** What the list of nodes reveals by itself. */
export function checkNodes({ rows, missing }: List): Finding[] {
  const withoutBars = new Set(rows.filter((node) => !reportsHistory(node)).flatMap(({ history_missing }) => texts(history_missing)));
  return [
    ...missing.map((node) => problem(NODES, missingText(node))),
    ...rows.flatMap((node) => [...checkNode(node)]),
    ...checkPrices(members(rows)),
    ...[...withoutBars].map((node) => problem(HISTORY, `Recent bars that ${node} has saved are missing`)),
  ];
}

/** Everything that is wrong or unknown. */
export function checkCluster(cluster: Cluster): Finding[] {
  const parts = PARTS.flatMap(({ view, name, states }) => {
    const failing = cluster[view]?.rows.filter((row) => states.some((state) => state === row.state)) ?? [];
    return failing.map((row) => problem({ area: "nodes", view }, onNode(row, `${name} ${row[name]} is ${row.state}`)));
  });
  return [...checkNodes(cluster.nodes), ...checkFeeds(cluster.feeds), ...(cluster.streams?.rows.flatMap(checkStream) ?? []), ...parts, ...checkCoverage(cluster)];
}

function* checkNode(node: Row): Generator<Finding> {
  for (const text of texts(node.problems)) {
    // It is normal that another node runs a feed.
    if (/^feed .*: standby$/.test(text)) continue;
    yield problem(CHECKS.find(([pattern]) => pattern.test(text))?.[1] ?? NODES, onNode(node, text));
  }
  const lagMs = Number(node.lag_p99_ms);
  if (lagMs > LAG_MS_MAX) yield problem({ area: "delay", view: "nodes" }, onNode(node, `updates wait up to ${Math.round(lagMs)} ms`));
  const memory = Number(node.memory_used_bytes) / Number(node.memory_limit_bytes);
  if (memory > USAGE_MAX) yield problem({ area: "nodes", view: "memory" }, onNode(node, `memory is ${Math.round(100 * memory)} % full`));
  const store = Number(node.store_bytes) / Number(node.store_bytes_max);
  if (store > USAGE_MAX && !reportsHistory(node)) yield problem(HISTORY, onNode(node, `the store is ${Math.round(100 * store)} % full`));
  const unsaved = Number(node.store_lag_s);
  if (unsaved > STORE_LAG_S_MAX && !reportsHistory(node)) yield problem(HISTORY, onNode(node, `changes have waited ${formatSeconds(unsaved)} to be saved`));
  const orphans = Number(node.symbols_unreachable);
  if (orphans > 0) yield problem({ area: "prices", view: "nodes" }, onNode(node, `no owner responds for ${count(orphans, "symbol")}`));
}

/** Whether the node's own check `history` already describes what its figures show. */
function reportsHistory(node: Row): boolean {
  return texts(node.problems).some((text) => text.startsWith("history:"));
}

/** Single symbols can be stale because nobody trades them. */
function checkPrices(nodes: readonly Row[]): Finding[] {
  const isSilent = nodes.every(reportsAll) && sum(nodes, "symbols_live") === 0 && sum(nodes, "symbols") > sum(nodes, "symbols_closed");
  return isSilent ? [problem({ area: "prices", view: "feeds" }, "All prices are stale")] : [];
}

function checkFeeds(feeds: List | null): Finding[] {
  if (feeds === null || feeds.missing.length > 0) return [];
  const idle = new Set(feeds.rows.map(({ feed }) => feed));
  for (const { feed, state } of feeds.rows) if (state !== "standby") idle.delete(feed);
  return [...idle].map((feed) => problem(FEEDS, `No node runs the feed ${feed}`));
}

function checkStream(row: Row): Finding[] {
  const isSink = String(row.stream).startsWith("sink ");
  if (isSink && row.state !== "ok") return [problem(SINKS, onNode(row, [`${row.stream} is ${row.state}`, row.last_error].filter(Boolean).join(": ")))];
  // For a venue, this column is the time since its last record, and nothing waits.
  const isBehind = Number(row.waiting) > 0 && Number(row.lag_s) > (isSink ? SINK_LAG_S_MAX : FEED_LAG_S_MAX);
  if (!isBehind) return [];
  return [problem(isSink ? SINKS : { area: "feeds", view: "streams" }, onNode(row, `${row.stream} is ${formatSeconds(Number(row.lag_s))} behind`))];
}

/** What the lists do not tell. */
function* checkCoverage(cluster: Cluster): Generator<Finding> {
  const nodes = members(cluster.nodes.rows);
  if (nodes.length === 0) yield unknown(NODES, "No node has reported its state");
  for (const node of nodes) {
    if (!reportsAll(node) && !needsAttention(node)) yield unknown(NODES, onNode(node, "has not reported the state of prices and history"));
  }
  const reported = new Set(cluster.nodes.missing.map(({ node }) => node));
  for (const view of LISTS) {
    const list = cluster[view];
    const place = [FEEDS, SINKS].find((known) => known.view === view) ?? { ...NODES, view };
    if (list === null) yield unknown(place, `The list "${view}" could not be read`);
    else if (list.rows.length >= ROWS_MAX_FOR_CHECKS) yield unknown(place, `The list "${view}" is too long to check`);
    else yield* list.missing.filter(({ node }) => !reported.has(node)).map(({ node }) => unknown(place, `${node} has not sent the list "${view}"`));
  }
}

function onNode({ node }: Row, text: string): string {
  return node === undefined ? text : `${node}: ${text}`;
}

function texts(value: unknown): string[] {
  return Array.isArray(value) ? value.map(String) : [];
}
