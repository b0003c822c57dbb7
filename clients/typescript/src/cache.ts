type Reference = Pick<WeakRef<object>, "deref">;

const SWEEP_SIZE_MIN = 64;

/** An engine without weak references keeps the objects for as long as their client. */
function refer(value: object): Reference {
  return typeof WeakRef === "function" ? new WeakRef(value) : { deref: () => value };
}

/** Returns the same object for a key while anybody has it. Unused ones are collected. */
export class WeakCache {
  readonly #entries = new Map<string | symbol, Reference>();
  #sweepSize = SWEEP_SIZE_MIN;

  get<T extends object>(key: string | symbol, create: () => T): T {
    const known = this.#entries.get(key)?.deref();
    if (known) return known as T;

    if (this.#entries.size >= this.#sweepSize) this.#sweep();
    const value = create();
    this.#entries.set(key, refer(value));
    return value;
  }

  values<T extends object>(): T[] {
    return [...this.#entries.values()].flatMap((entry) => entry.deref() ?? []) as T[];
  }

  /** Drops the keys of collected objects whenever the cache has doubled. React Native has no `FinalizationRegistry`. */
  #sweep(): void {
    for (const [key, entry] of this.#entries) if (!entry.deref()) this.#entries.delete(key);
    this.#sweepSize = Math.max(2 * this.#entries.size, SWEEP_SIZE_MIN);
  }
}
