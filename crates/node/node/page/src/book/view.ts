/** The views of a `book` channel, and the texts of their ladder. */

import { add, isDecimal, shownScale, subtract, withScale } from "../decimal";

/** The largest step of a grouping, as a share of the price. */
const STEP_SHARE_MAX = 0.01;
const STEPS_MAX = 15;

const STALE_TEXTS: Readonly<Record<string, string>> = {
  gap: "stale: updates lost",
  source: "stale: source lost",
  silent: "stale: no updates",
  late: "stale: source delayed",
  unreachable: "stale: node unreachable",
  no_book: "no book",
};

export type Level = readonly [price: string, size: string];

export interface View {
  /** The best level of each side is its first. */
  readonly bids: readonly Level[];
  readonly asks: readonly Level[];
  /** Why the levels are not current, in words for the reader. */
  readonly stale: string | null;
  readonly crossed: boolean;
  readonly incomplete: boolean;
}

/** The digits after the point in each column. */
export interface Scales {
  readonly price: number;
  readonly size: number;
}

export const NO_SCALES: Scales = { price: 0, size: 0 };

export type Cells = readonly [price: string, size: string, total: string];

function isSide(value: unknown): value is Level[] {
  const isNumber = (text: unknown): boolean => typeof text === "string" && isDecimal(text);
  return Array.isArray(value) && value.every((level) => Array.isArray(level) && isNumber(level[0]) && isNumber(level[1]));
}

/** Returns `null` for anything but a view, such as the reply of a room. */
export function parseView(payload: unknown): View | null {
  const { bids, asks, status, reason, crossed, incomplete } = (payload ?? {}) as Readonly<Record<string, unknown>>;
  if (!isSide(bids) || !isSide(asks) || typeof status !== "string") return null;
  const stale = status === "ok" ? null : (STALE_TEXTS[String(reason)] ?? "stale");
  return { bids, asks, stale, crossed: crossed === true, incomplete: incomplete === true };
}

/** Scales only grow, so that the columns stand still. */
export function growScales(before: Scales, { bids, asks }: View): Scales {
  const scales = (column: 0 | 1): number[] => [...bids, ...asks].map((level) => shownScale(level[column]));
  return { price: Math.max(before.price, ...scales(0)), size: Math.max(before.size, ...scales(1)) };
}

/** The levels of a side, each with the total size from the best price to its own. */
export function withTotals(side: readonly Level[], scales: Scales): Cells[] {
  let total = "0";
  return side.map(([price, size]) => {
    total = add(total, size);
    return [withScale(price, scales.price), withScale(size, scales.size), withScale(total, scales.size)];
  });
}

/** Groups are rounded outwards, so they give only an upper bound of the spread. */
export function describeSpread({ bids: [bid], asks: [ask], crossed }: View, scale: number, isGrouped: boolean): string {
  if (bid === undefined || ask === undefined || crossed) return "";
  return `Spread ${isGrouped ? "≤ " : ""}${withScale(subtract(ask[0], bid[0]), scale)}`;
}

/** The steps that can group prices of this size and scale: 1, 2 or 5 times a power of ten, above the last digit. */
export function stepsFor(price: string, scale: number): string[] {
  const steps: string[] = [];
  const largest = Math.max(Math.abs(Number(price)) * STEP_SHARE_MAX, Number(`10e-${scale}`));
  for (let power = -scale; power < price.length; power += 1) {
    for (const digit of "125") steps.push(power < 0 ? `0.${digit.padStart(-power, "0")}` : digit.padEnd(power + 1, "0"));
  }
  return steps.slice(1).filter((step) => Number(step) <= largest).slice(-STEPS_MAX);
}
