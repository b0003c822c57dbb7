/** Decides which trades of a message are next, and which are missing. It does no I/O. */

import type { Position, Trade } from "./wire.js";

export interface TradeGap {
  /** `new_epoch`: a node has failed, and trades may be lost. `forgotten`: the server no longer has the missed trades. */
  readonly reason: "new_epoch" | "forgotten";
  /** The number of lost trades, if it is known. */
  readonly count?: number;
}

/** A push, the reply to a join, or the answer to a request. Its last trade has the number `seq`. */
export interface TradeMessage extends Position {
  readonly trades: readonly Trade[];
  readonly n: number;
  readonly recovered?: boolean;
}

export interface Step {
  /** It comes before the trades. */
  readonly gap: TradeGap | false;
  readonly trades: readonly Trade[];
}

/** As many as the owner of a symbol remembers. */
const RECENT_MAX = 2000;
/** The id of a trade can return after this time. */
const SAME_TRADE_US = 4 * 3600e6;

function keyOf(trade: Trade): string {
  return `${trade.action} ${trade.price} ${trade.size} ${trade.trade ?? trade.ts}`;
}

export class TradeOrder {
  position: Position;
  /** The newest message, while trades before it are missing. */
  waiting: TradeMessage | undefined;
  #recent: Trade[];
  /** The times of the trades before the last new epoch, which can repeat them. */
  #repeats = new Map<string, number>();

  constructor(message: TradeMessage) {
    this.position = { epoch: message.epoch, seq: message.seq };
    this.#recent = [...message.trades];
  }

  /** Takes a message of the socket. */
  receive(message: TradeMessage): Step {
    // The first trade of a symbol begins an epoch too.
    if (this.position.seq === 0 && message.seq > 0) this.position = { epoch: message.epoch, seq: 0 };
    const isNewEpoch = message.epoch !== this.position.epoch;
    if (isNewEpoch) this.#beginEpoch(message);
    this.waiting = this.#missingBefore(message) > 0 ? message : undefined;
    return { gap: isNewEpoch && { reason: "new_epoch" }, trades: this.waiting ? [] : this.#take(message) };
  }

  /** Takes the answer to a request for the trades after `position`. */
  fill(page: TradeMessage): Step[] {
    const waiting = this.waiting;
    if (!waiting) return [];
    // If the page is of no use, the trades before the waiting ones are lost.
    const next = page.epoch === this.position.epoch && page.seq > this.position.seq ? page : waiting;
    const count = this.#missingBefore(next);
    return [{ gap: count > 0 && { reason: "forgotten", count }, trades: this.#take(next) }, this.receive(waiting)];
  }

  #missingBefore(message: TradeMessage): number {
    return message.seq - message.trades.length - this.position.seq;
  }

  #beginEpoch(message: TradeMessage): void {
    this.#repeats = new Map(this.#recent.map((trade) => [keyOf(trade), trade.ts]));
    // A reply reaches back to the trades before the first join.
    const known = message.recovered === false ? message.trades.findLastIndex((trade) => this.#isRepeat(trade)) + 1 : 0;
    this.position = { epoch: message.epoch, seq: Math.max(0, message.seq - message.n) + known };
  }

  #isRepeat(trade: Trade): boolean {
    return this.#repeats.size > 0 && Math.abs(trade.ts - (this.#repeats.get(keyOf(trade)) ?? Infinity)) < SAME_TRADE_US;
  }

  #take(message: TradeMessage): Trade[] {
    const trades = message.trades.slice(Math.max(0, -this.#missingBefore(message))).filter((trade) => !this.#isRepeat(trade));
    this.position = { epoch: message.epoch, seq: Math.max(message.seq, this.position.seq) };
    for (const trade of trades) this.#recent.push(trade);
    if (this.#recent.length > 2 * RECENT_MAX) this.#recent = this.#recent.slice(-RECENT_MAX);
    return trades;
  }
}
