/** The user's choice between the time of the exchange and their own. It is stored. */

import type { Stats } from "./protocol";
import { browserStorage } from "./watchlist";
import { zoneNamed, type Zone } from "./zone";

const KEY = "tickwire.zone";

/** The zone in which the times of a symbol are shown. */
export type ZoneOf = (stats: Stats) => Zone;

/** A symbol without a calendar is traded in UTC. */
export const exchangeZone: ZoneOf = ({ hours }) => zoneNamed(hours?.zone ?? "UTC");

/** Calls `changed` after each choice. */
export function bindClock(select: HTMLSelectElement, changed: () => void): ZoneOf {
  const storage = browserStorage();
  if (storage?.getItem(KEY) === "reader") select.value = "reader";
  select.addEventListener("change", () => {
    changed();
    try {
      storage?.setItem(KEY, select.value);
    } catch {
      // The storage is full. The choice lasts until the page is closed.
    }
  });
  return (stats) => (select.value === "reader" ? zoneNamed() : exchangeZone(stats));
}
