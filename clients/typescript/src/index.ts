// This export is first, so that its imports decide the order of a bundle.
export { Tickwire, type BarOptions, type BookOptions, type HistoryOptions, type RateOptions, type TickwireOptions } from "./tickwire.js";
export type { BarsLive } from "./bars.js";
export { delayLabel } from "./delay.js";
export { TickwireError } from "./error.js";
export type { Live, LiveState, Status } from "./live.js";
export type { StrictTickwire } from "./strict.js";
export type { TickerChange, TickerLive } from "./ticker.js";
export type { TradeGap, TradesLive } from "./trades.js";
export { RESOLUTIONS } from "./wire.js";
export type { Bar, Book, Halt, Interval, Level, Listing, Price, Quote, Stats, Trade } from "./wire.js";
