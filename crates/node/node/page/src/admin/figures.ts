/** The figures on the tiles of the overview. */

import { formatCount } from "../format";
import { levelOf, members, reportsAll, type Area, type Cluster, type Finding, type Level, type List } from "./health";
import type { Row } from "./port";
import { count, countNodes, formatBytes, formatSeconds, highest, sum } from "./values";

interface Figures {
  readonly headline: string;
  readonly details: readonly string[];
  /** Whether there is nothing to judge, as without feeds or without a store. */
  readonly isUnused?: boolean;
}

export interface Tile extends Figures {
  readonly level: Level | "unused";
}

const UNKNOWN: Figures = { headline: "–", details: [] };

export function tilesOf(cluster: Cluster, findings: readonly Finding[]): Record<Area, Tile> {
  const nodes = members(cluster.nodes.rows);
  const isComplete = nodes.length > 0 && nodes.every(reportsAll);
  const levelIn = (area: Area): Level => levelOf(findings.filter((finding) => finding.area === area));
  const tile = (area: Area, figures: Figures): Tile => {
    const level = levelIn(area);
    if (level !== "ok") return { ...figures, level };
    if (!isComplete) return { ...figures, level: "unknown" };
    return { ...figures, level: figures.isUnused ? "unused" : "ok" };
  };
  return {
    nodes: tile("nodes", nodeFigures(cluster.nodes.rows)),
    feeds: tile("feeds", cluster.feeds === null ? UNKNOWN : feedFigures(cluster.feeds)),
    prices: tile("prices", isComplete ? priceFigures(nodes) : UNKNOWN),
    clients: tile("clients", clientFigures(nodes)),
    delay: tile("delay", delayFigures(nodes)),
    history: tile("history", isComplete ? historyFigures(nodes, levelIn("history")) : UNKNOWN),
  };
}

function nodeFigures(nodes: readonly Row[]): Figures {
  return { headline: countNodes(nodes), details: [`${sum(nodes, "cpu_percent")} % of a core`, `${formatBytes(sum(nodes, "memory_bytes"))} of memory`] };
}

function feedFigures({ rows }: List): Figures {
  if (rows.length === 0) return { headline: "No feeds", details: ["Quotes come from publishers"], isUnused: true };
  const names = (feeds: readonly Row[]): number => new Set(feeds.map(({ feed }) => feed)).size;
  const running = names(rows.filter(({ state }) => state === "up" || state === "reading"));
  const delay = highest(rows, "delay_s");
  const details = [count(sum(rows, "reconnects"), "reconnect")];
  if (delay !== null) details.push(`up to ${formatSeconds(delay)} behind`);
  return { headline: `${running} of ${names(rows)} up`, details, isUnused: running === 0 };
}

function priceFigures(nodes: readonly Row[]): Figures {
  const symbols = sum(nodes, "symbols");
  return {
    headline: `${formatCount(sum(nodes, "quotes_per_second"))} quotes/s`,
    details: [
      `${formatCount(sum(nodes, "symbols_live"))} of ${count(symbols, "symbol")} live`,
      ...unlessZero(sum(nodes, "symbols_closed"), "in closed markets"),
      ...unlessZero(sum(nodes, "rejected_per_second"), "rejected/s"),
    ],
    isUnused: symbols === 0,
  };
}

/** A row of a watchlist counts like the update of a ticker. */
function clientFigures(nodes: readonly Row[]): Figures {
  const rows = sum(nodes, "watchlist_rows");
  return {
    headline: `${formatCount(sum(nodes, "messages_per_second") + sum(nodes, "watchlist_rows_per_second"))} updates/s`,
    details: [count(sum(nodes, "sockets"), "socket"), ...(rows > 0 ? [count(rows, "watchlist row")] : []), ...unlessZero(sum(nodes, "refused_per_second"), "refused/s")],
  };
}

function delayFigures(nodes: readonly Row[]): Figures {
  const lag = highest(nodes, "lag_p99_ms");
  if (lag === null) return { headline: "Not measured", details: ["Watchlists and rate-limited topics do not count"], isUnused: true };
  return { headline: `${lag.toFixed(1)} ms`, details: ["99th percentile on the slowest node"] };
}

/** Nodes can share one database, so their sizes do not add up. */
function historyFigures(nodes: readonly Row[], level: Level): Figures {
  const saving = nodes.filter(({ has_store }) => has_store);
  if (saving.length === 0) return { headline: "Memory only", details: ["No store is configured"], isUnused: true };
  const bytes = highest(saving, "store_bytes");
  const details = [`${formatSeconds(highest(saving, "store_lag_s") ?? 0)} behind`];
  if (bytes !== null) details.push(`${formatBytes(bytes)} in the largest store`);
  if (saving.length < nodes.length) details.push(`${count(nodes.length - saving.length, "node")} without a store`);
  return { headline: { ok: "Saving", unknown: "–", problem: "At risk" }[level], details };
}

function unlessZero(number: number, unit: string): string[] {
  return number > 0 ? [`${formatCount(number)} ${unit}`] : [];
}
