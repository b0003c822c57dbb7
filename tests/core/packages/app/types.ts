// This program is only compiled.
import { Tickwire, type Quote, type StrictTickwire } from "@tickwire/client";
import { useLive } from "@tickwire/client/react";
import { watchlist } from "@tickwire/client/watchlist";

declare module "@tickwire/client/watchlist" {
  interface WatchlistRow {
    readonly open_interest?: string;
  }
}

const usual = new Tickwire("/");
const strict = new Tickwire("/") as StrictTickwire;
const row = watchlist(strict, ["A"], ["bid", "ts"]).get().value!.A.value!;

export const unknownField: unknown = usual.ticker("A").get().value?.bidd;
export const quote: Quote | undefined = useLive(strict.ticker("A", { maxRate: "1s" })).value;
export const level: readonly [string, string] = strict.book("A").get().value!.bids[0];
export const prices: (string | undefined)[] = [row.bid, strict.tickers(["A"]).get().value?.A.value?.bid, strict.stats("A").get().value?.day?.change];
export const declared: string | undefined = watchlist(strict, ["A"], ["open_interest"]).get().value!.A.value!.open_interest;
export const time: number | undefined = row.ts;

export const mistakes = [
  // @ts-expect-error
  strict.ticker("A").subscribe(({ value }) => value?.bidd),
  // @ts-expect-error
  useLive(strict.tickers(["A"])).value?.A.value?.bidd,
  // @ts-expect-error
  strict.bars("A", "1m").each(([bar]) => bar.clse),
  // @ts-expect-error
  strict.stats("A").get().value?.day?.chnge,
  // @ts-expect-error
  strict.history("A", "1d", { from: new Date() }).then(([bar]) => bar.clse),
  // @ts-expect-error
  watchlist(usual, ["A"], ["bidd"]),
  // @ts-expect-error
  row.ask,
];
