/** The trades of a symbol, each once and in order. Missed ones are fetched. */

import type { TickwireError } from "./error.js";
import type { Live } from "./live.js";
import { Topic } from "./topic.js";
import { TradeOrder, type Step, type TradeGap, type TradeMessage } from "./trade-order.js";
import type { Trade } from "./wire.js";

export type { TradeGap };

/** Its value has the last 50 trades, newest first, with their corrections and without cancelled ones. */
export interface TradesLive extends Live<readonly Trade[]> {
  /** Reports each trade, correction and cancellation after the join. A loss is reported before the next trade. */
  each(onTrade: (trade: Trade) => void, onGap: (gap: TradeGap) => void, onError?: (error: TickwireError) => void): () => void;
}

const SHOWN_MAX = 50;
/** The most trades of a reply. After a new epoch, the server has no other way to tell the missed ones. */
const REPLY_MAX = 1000;

function withTrades(before: readonly Trade[], changes: readonly Trade[]): Trade[] {
  let trades = [...before].reverse();
  for (const change of changes) {
    if (change.action === "new") trades.push(change);
    else trades = trades.slice(-2 * SHOWN_MAX).flatMap((known) => (known.trade !== change.trade ? known : change.action === "correct" ? change : []));
  }
  return trades.slice(-SHOWN_MAX).reverse();
}

export class TradesTopic extends Topic<readonly Trade[], [onTrade: (trade: Trade) => void, onGap: (gap: TradeGap) => void]> {
  protected override readonly replyField = "trades";
  protected readonly events = ["trades"];
  #order: TradeOrder | undefined;

  override live(rateMs: number): TradesLive {
    return { ...super.live(rateMs), each: (onTrade, onGap = console.error, onError) => this.listen([onTrade, onGap], rateMs, onError) };
  }

  protected override params(): object {
    return this.#order ? { limit: REPLY_MAX, since: this.#order.position } : { limit: SHOWN_MAX };
  }

  protected override reset(): void {
    this.#order = undefined;
  }

  protected override changeVersion(): void {
    if (this.#order) this.emit(([, onGap]) => onGap({ reason: "new_epoch" }));
    this.reset();
  }

  protected receive(_: string, message: TradeMessage): void {
    const order = this.#order;
    if (!order) {
      this.#order = new TradeOrder(message);
      this.value = withTrades([], message.trades);
      return;
    }
    this.#deliver(order.receive(message));
    if (order.waiting) void this.catchUp(() => !order.waiting, () => this.#fetch(order));
  }

  async #fetch(order: TradeOrder): Promise<undefined> {
    const place = (): string => `${order.position.epoch}/${order.position.seq}`;
    const since = place();
    const symbol = (this.version?.copy ?? this.name).slice("trades:".length);
    const page = await this.connection.http.get<TradeMessage>(`/v1/trades/${encodeURIComponent(symbol)}`, { since });
    if (order === this.#order && since === place()) order.fill(page).forEach((step) => this.#deliver(step));
  }

  #deliver({ gap, trades }: Step): void {
    if (trades.length > 0) this.value = withTrades(this.value ?? [], trades);
    if (gap) this.emit(([, onGap]) => onGap(gap));
    for (const trade of trades) this.emit(([onTrade]) => onTrade(trade));
  }
}
