/** The last trades of a symbol, and how the messages of a `trades` channel change them. */

import { isDecimal } from "../decimal";

/** The most trades that are kept: more than a tall window shows. */
export const TRADES_MAX = 50;

export interface Trade {
  readonly id: string | null;
  readonly price: string;
  readonly size: string | null;
  readonly side: "buy" | "sell" | null;
  readonly action: string;
  /** Microseconds since 1970. */
  readonly ts: number;
}

function parseTrade(item: unknown): Trade | null {
  const { trade, price, size, side, action, ts } = (item ?? {}) as Readonly<Record<string, unknown>>;
  if (typeof price !== "string" || !isDecimal(price) || typeof ts !== "number") return null;
  return {
    id: typeof trade === "string" ? trade : null,
    price,
    size: typeof size === "string" && isDecimal(size) ? size : null,
    side: side === "buy" || side === "sell" ? side : null,
    action: typeof action === "string" ? action : "new",
    ts,
  };
}

/** Applies a message or the reply to a join. The newest trade is the first. */
export function applyTrades(before: readonly Trade[], payload: unknown): Trade[] {
  const items: unknown = (payload as { trades?: unknown } | null)?.trades;
  let trades = [...before];
  for (const trade of Array.isArray(items) ? items.map(parseTrade) : []) {
    if (trade?.action === "new") trades.unshift(trade);
    else if (trade?.action === "correct") trades = trades.map((known) => (known.id === trade.id ? trade : known));
    else if (trade?.action === "cancel") trades = trades.filter((known) => known.id !== trade.id);
  }
  return trades.slice(0, TRADES_MAX);
}
