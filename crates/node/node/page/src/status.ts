/** The status in the header. An open socket alone is not "live": prices must arrive too. */

import { delayLabel } from "@tickwire/client";
import type { ZoneOf } from "./clock";
import { formatAge } from "./format";
import type { Stats } from "./protocol";
import { shownState, type Ticker } from "./quotes";
import type { Connection } from "./session";

/** The prices count as stopped when the newest one is this old. */
const QUIET_MS = 5000;

export interface Status {
  readonly state: Connection | "live" | "delayed-data" | "quiet" | "closed" | "signed-out";
  /** The state in words. */
  readonly label: string;
  /** How old the prices are. It changes every second, so screen readers do not announce it. */
  readonly age: string;
}

export const SIGNED_OUT: Status = { state: "signed-out", label: "not signed in", age: "" };

/** `ageMs` is the age of the newest price that is shown, or `null` without one. `hasLive` says whether any shown price is live. */
export function describeStatus(connection: Connection, ageMs: number | null, hasLive = true): Status {
  if (ageMs === null) return { state: connection, label: connection, age: "" };
  const age = ageMs < 1000 ? `${(Math.floor(Math.max(0, ageMs) / 100) / 10).toFixed(1)} s` : formatAge(ageMs);
  if (connection !== "connected") return { state: connection, label: connection, age: `prices ${age} old` };
  if (ageMs >= QUIET_MS || !hasLive) return { state: "quiet", label: "no new prices", age: `for ${age}` };
  return { state: "live", label: "live", age: `prices ${age} old` };
}

/** Delayed prices are never called live, and are older than the time since their arrival. */
export function withDelays(status: Status, tickers: readonly Ticker[]): Status {
  const labels = new Set(tickers.map(({ delay }) => delayLabel(delay)));
  const isPartial = labels.delete("");
  if (labels.size === 0 || status.state === "quiet") return status;
  if (status.state !== "live") return { ...status, age: "" };
  const label = labels.size === 1 ? [...labels].join() : "delayed prices";
  return { state: "delayed-data", label: isPartial ? "partly delayed" : label, age: "" };
}

/** When a closed market opens. */
export function describeOpening(stats: Stats, zoneOf: ZoneOf): string {
  const next = stats.hours?.next ?? null;
  return next === null ? "" : `opens ${zoneOf(stats).describe(next)}`;
}

/** The status if the markets of all these symbols are closed. An open market without prices has a dead feed instead. */
export function describeClosed(tickers: readonly Ticker[], zoneOf: ZoneOf): Status | null {
  const opening = ({ stats }: Ticker): number => stats.hours?.next ?? Number.MAX_VALUE;
  const known = tickers.filter(({ acceptedAtMs, stats }) => acceptedAtMs !== null || stats.hours !== undefined);
  const [first] = known.sort((one, other) => opening(one) - opening(other));
  if (first === undefined || known.some((ticker) => shownState(ticker) !== "closed")) return null;
  return { state: "closed", label: "closed", age: describeOpening(first.stats, zoneOf) };
}
