/** The kinds of candles that a user can choose. The page needs them before it loads the chart. */

export const INTERVALS = ["1s", "5s", "1m", "5m", "15m", "1h", "1d"] as const;
export type Interval = (typeof INTERVALS)[number];

/** The prices of which candles are made. */
export const PRICES = ["mid", "trade"] as const;
export type Price = (typeof PRICES)[number];
