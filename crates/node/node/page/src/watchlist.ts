/** The symbols that the user watches. They are kept in the browser, so they survive a reload. */

const KEY = "tickwire.watchlist";

interface Saved {
  readonly symbols: readonly string[];
  /** Whether the grid shows only these symbols. */
  readonly only: boolean;
}

/** Reads a saved list. Whatever cannot be read is left out. */
export function parseWatchlist(text: string | null): Saved {
  try {
    const { symbols, only } = (JSON.parse(text ?? "null") ?? {}) as { symbols?: unknown; only?: unknown };
    const names = Array.isArray(symbols) ? symbols.filter((symbol) => typeof symbol === "string") : [];
    return { symbols: names, only: only === true };
  } catch {
    return { symbols: [], only: false };
  }
}

export class Watchlist {
  readonly #symbols: Set<string>;
  readonly #storage: Storage | null;
  #isOnly: boolean;

  /** `storage` is `null` if the browser allows none. Then the list lasts until the page is closed. */
  constructor(storage: Storage | null) {
    this.#storage = storage;
    const saved = parseWatchlist(storage?.getItem(KEY) ?? null);
    this.#symbols = new Set(saved.symbols);
    this.#isOnly = saved.only;
  }

  get only(): boolean {
    return this.#isOnly;
  }

  set only(only: boolean) {
    this.#isOnly = only;
    this.#save();
  }

  get all(): string[] {
    return [...this.#symbols];
  }

  has(symbol: string): boolean {
    return this.#symbols.has(symbol);
  }

  /** Adds or removes a symbol. Returns whether it is watched now. */
  toggle(symbol: string): boolean {
    if (!this.#symbols.delete(symbol)) this.#symbols.add(symbol);
    this.#save();
    return this.#symbols.has(symbol);
  }

  #save(): void {
    const saved: Saved = { symbols: [...this.#symbols].sort(), only: this.#isOnly };
    try {
      this.#storage?.setItem(KEY, JSON.stringify(saved));
    } catch {
      // The storage is full. The list lasts until the page is closed.
    }
  }
}

/** The storage of the browser. Reading the property fails if the user has disabled it. */
export function browserStorage(): Storage | null {
  try {
    return localStorage;
  } catch {
    return null;
  }
}
