/** Shows the state of the connection and of the visible prices: in the header, above the rows, and in a notice. */

import type { LiveState } from "@tickwire/client";
import type { ZoneOf } from "./clock";
import { findButton, findElement, write } from "./elements";
import type { Ticker } from "./quotes";
import { isOverLimit, type Connection } from "./session";
import { describeClosed, describeStatus, SIGNED_OUT, withDelays } from "./status";

export interface Situation {
  readonly connection: Connection;
  readonly needsToken: boolean;
  /** The rows in the window, and the watchlist that follows them. */
  readonly visible: readonly Ticker[];
  readonly list: LiveState<Readonly<Record<string, LiveState<unknown>>>>;
}

export function showIndicators({ connection, needsToken, visible, list }: Situation, zoneOf: ZoneOf): void {
  const rows = Object.values(list.value ?? {});
  const isLate = rows.some(({ error }) => error?.code === "connection_late");
  const isDisplaced = [list, ...rows].some(({ error }) => isOverLimit(error));
  const link = isDisplaced ? "disconnected" : isLate ? "delayed" : connection;
  findElement("displaced").hidden = !isDisplaced;
  findButton("drop").disabled = connection !== "connected";

  const times = visible.flatMap((ticker) => ticker.acceptedAtMs ?? []);
  const ageMs = times.length === 0 ? null : performance.now() - Math.max(...times);
  const hasLive = visible.some(({ state }) => state === "ok");
  const closed = link === "connected" ? describeClosed(visible, zoneOf) : null;
  const status = needsToken ? SIGNED_OUT : (closed ?? withDelays(describeStatus(link, ageMs, hasLive), visible));
  const label = findElement("connection");
  write(label, status.label);
  label.dataset.state = status.state;
  write(findElement("age"), status.age);

  // Without a connection, all prices are marked as old. An offline browser still reaches a server on its own machine.
  const { dataset } = findElement("grid");
  dataset.live = String(link === "connected" || (link === "offline" && hasLive));
  dataset.link = link;
}
