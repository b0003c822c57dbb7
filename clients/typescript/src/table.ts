/** Some rows of a watchlist by their symbols, with the worst of their statuses. */

import type { ListTopic } from "./list.js";
import { CONNECTING, LIVE, updated, worse, type Live, type LiveState } from "./live.js";
import { toTable } from "./order.js";

export type Table<R> = Readonly<Record<string, LiveState<R>>>;

/** `getSymbols` returns the same array until the symbols change. */
export function table<R>(list: ListTopic<R>, rateMs: number, getSymbols: () => readonly string[]): Live<Table<R>> {
  const channel = list.live(rateMs);
  let state: LiveState<Table<R>> = CONNECTING;
  let symbols = getSymbols();
  let rows = new Map<string, LiveState<R>>(symbols.map((symbol) => [symbol, CONNECTING]));
  let userCount = list.userCount;
  /** The list has a new state after each change of its rows. */
  let seen: LiveState<unknown> | undefined;

  const get = (): typeof state => {
    const link = channel.get();
    const isSameUser = userCount === list.userCount;
    let hasChanged = symbols !== getSymbols();
    if (link === seen && isSameUser && !hasChanged && !list.fallbacks) return state;
    seen = link;
    userCount = list.userCount;
    symbols = getSymbols();
    if (hasChanged) rows = new Map(symbols.map((symbol) => [symbol, rows.get(symbol) ?? CONNECTING]));
    let worst: LiveState<unknown> = list.fallbacks ? LIVE : link;
    rows.forEach((before, symbol) => {
      const row = list.rowOf(symbol);
      const next = updated(before, row.value || !isSameUser ? row : { ...row, value: before.value });
      worst = worse(worst, next);
      if (next === before) return;
      rows.set(symbol, next);
      hasChanged = true;
    });
    const value = hasChanged || worst.status !== state.status ? toTable(rows) : state.value;
    return (state = updated(state, { ...worst, value }));
  };

  return {
    get,
    subscribe(listener) {
      const demand = (): readonly string[] => getSymbols();
      let told: typeof state | undefined;
      const stop = channel.subscribe(() => told !== get() && listener((told = state)));
      list.demands.add(demand);
      list.scheduleUpdate();
      return () => {
        stop();
        list.demands.delete(demand);
        list.scheduleUpdate();
      };
    },
  };
}
