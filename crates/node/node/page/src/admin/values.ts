/** Formats the values of a list, as `tickwire observe` does. */

import { formatCount } from "../format";
import type { Column, Row } from "./port";

const UNITS = ["KiB", "MiB", "GiB", "TiB"];

export function formatBytes(bytes: number): string {
  if (bytes < 0) return `−${formatBytes(-bytes)}`;
  if (bytes < 1024) return `${Math.round(bytes)} B`;
  let [value, unit] = [bytes / 1024, 0];
  while (value >= 1024 && unit + 1 < UNITS.length) [value, unit] = [value / 1024, unit + 1];
  return `${value.toFixed(1)} ${UNITS[unit]}`;
}

export function formatSeconds(seconds: number): string {
  if (seconds < 10) return `${seconds.toFixed(1)} s`;
  if (seconds < 120) return `${Math.round(seconds)} s`;
  if (seconds < 7200) return `${Math.floor(seconds / 60)} min`;
  if (seconds < 172_800) return `${Math.floor(seconds / 3600)} h`;
  return `${Math.floor(seconds / 86_400)} d`;
}

/** The time of day in UTC, with the date if it is not today. */
export function formatClock(unixUs: number, now = new Date()): string {
  const [date, time] = new Date(unixUs / 1000).toISOString().split("T") as [string, string];
  return now.toISOString().startsWith(date) ? time.slice(0, 8) : `${date} ${time.slice(0, 8)}`;
}

/** What distinguishes a row from the others. */
export function identity(row: Row): string {
  return JSON.stringify([row.node, row.socket, row.topic, row.user, row.number, row.queue, row.part, row.feed, row.at, row.event, row.detail, row.address]);
}

/** The value of a column. A missing one is a dash. */
export function formatValue(column: Column, row: Row): string {
  const value = row[column.key];
  if (value === undefined || value === null || value === "") return "–";
  if (typeof value === "boolean") return value ? "yes" : "no";
  if (typeof value !== "number") return Array.isArray(value) ? value.join(", ") || "–" : String(value);
  switch (column.unit) {
    case "count":
      return formatCount(value);
    case "bytes":
      return formatBytes(value);
    case "seconds":
      return formatSeconds(value);
    case "millis":
      return `${value.toFixed(1)} ms`;
    case "percent":
      return `${Math.round(value)} %`;
    case "time":
      return formatClock(value);
    case "text":
      return String(value);
  }
}

/** Whether a row is about a failed node or a slow client. */
export function needsAttention({ state }: Row): boolean {
  return state === "lost" || state === "unreachable" || state === "slow";
}

export const count = (number: number, name: string): string => `${formatCount(number)} ${name}${number === 1 ? "" : "s"}`;

/** The sum of a column. */
export function sum(rows: readonly Row[], key: string): number {
  return rows.reduce((total, row) => total + Number(row[key] ?? 0), 0);
}

/** The highest value of a column. `null` if no row has one. */
export function highest(rows: readonly Row[], key: string): number | null {
  const values = rows.map((row) => row[key]).filter((value) => typeof value === "number");
  return values.length > 0 ? Math.max(...values) : null;
}

/** `3 nodes`, or `2 of 3 nodes` if one has failed. Nodes that were stopped on purpose do not count. */
export function countNodes(nodes: readonly Row[]): string {
  const expected = nodes.filter(({ state }) => state !== "stopped").length;
  const failed = nodes.filter(needsAttention).length;
  return failed === 0 ? count(expected, "node") : `${expected - failed} of ${count(expected, "node")}`;
}

/** The admin pages of the other nodes, as far as a page from `host` can reach them. */
export function otherPages(nodes: readonly Row[], host: string): { node: string; url: string }[] {
  const isLoopback = (address: string): boolean => /^(localhost|127\.[\d.]+|\[::1\])(:\d+)?$/.test(address);
  const isOwn = (admin: string): boolean => admin === host.replace("localhost", "127.0.0.1");
  return nodes.flatMap(({ node, admin }) => {
    if (typeof admin !== "string" || isOwn(admin) || (isLoopback(admin) && !isLoopback(host))) return [];
    return [{ node: String(node), url: `http://${admin}/` }];
  });
}

/** The whole cluster in one line. */
export function summarize(nodes: readonly Row[]): string {
  const lag = highest(nodes, "lag_p99_ms");
  const rows = sum(nodes, "watchlist_rows_per_second");
  const parts = [
    countNodes(nodes),
    count(sum(nodes, "sockets"), "socket"),
    `${formatCount(sum(nodes, "quotes_per_second"))} quotes/s`,
    `${formatCount(sum(nodes, "messages_per_second"))} sent/s`,
    ...(rows > 0 ? [`${formatCount(rows)} rows/s`] : []),
    formatBytes(sum(nodes, "memory_bytes")),
  ];
  if (lag !== null) parts.push(`lag p99 ${lag.toFixed(1)} ms`);
  return parts.join(" · ");
}

/** Why a list lacks the rows of a node. */
export function missingText({ node, reason }: { node: string; reason: string }): string {
  const reasons: Readonly<Record<string, string>> = {
    not_understood: "its version is too old",
    unreachable: "there is no link to it",
    timeout: "it does not answer",
  };
  return `${node} is missing: ${reasons[reason] ?? reason}`;
}
