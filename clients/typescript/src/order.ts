/** The order of a table's rows. JavaScript lists keys such as `"7203"` first, whenever they were added. */

/** A property, unlike a `WeakMap`, can also be read through a proxy of Vue. */
const ORDER = Symbol.for("tickwire.order");

export function toTable<R>(rows: ReadonlyMap<string, R>): Readonly<Record<string, R>> {
  return Object.defineProperty(Object.fromEntries(rows), ORDER, { value: [...rows.keys()], configurable: true });
}

/**
 * Like `Object.entries` for the value of `tickers` or `watchlist`, but in the order of your symbols even if they are
 * numeric. A copy of the table no longer has that order.
 */
export function tableEntries<R>(table: Readonly<Record<string, R>> = {}): [symbol: string, row: R][] {
  const symbols = (table as { [ORDER]?: readonly string[] })[ORDER] ?? Object.keys(table);
  return symbols.map((symbol) => [symbol, table[symbol]!]);
}
