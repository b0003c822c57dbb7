/** Types that reject unknown fields. The usual ones accept any name, because a newer server can send further fields. */

import type { Tickwire } from "./tickwire.js";

/** Removes the index signatures for unknown fields, also from nested values, results and callbacks. */
type Known<T> = T extends Date | Error
  ? T
  : T extends (...values: infer Values) => infer Result
    ? (...values: KnownItems<Values>) => Known<Result>
    : T extends Promise<infer Result>
      ? Promise<Known<Result>>
      : T extends readonly unknown[]
        ? KnownItems<T>
        : { [Key in keyof T as unknown extends T[Key] ? never : Key]: Known<T[Key]> };

type KnownItems<T extends readonly unknown[]> = { [Index in keyof T]: Known<T[Index]> };

type StrictCalls = Known<Pick<Tickwire, "ticker" | "tickers" | "trades" | "bars" | "stats" | "book" | "search" | "history">>;

/** With `new Tickwire(address) as StrictTickwire`, a misspelt field such as `value.bidd` does not compile. */
export type StrictTickwire = StrictCalls & Tickwire;
