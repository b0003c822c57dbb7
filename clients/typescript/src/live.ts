/** Values that change, with one status. */

import { soon } from "./clock.js";
import { guarded, type TickwireError } from "./error.js";

/** From the best to the worst. */
const STATUSES = ["live", "stale", "connecting", "offline", "refused"] as const;
export type Status = (typeof STATUSES)[number];

export interface LiveState<T> {
  /** The last value. It stays whatever the status is, until `setToken` or `close` is called. */
  readonly value: T | undefined;
  readonly status: Status;
  /** Why the status is not `live`, if that is known. */
  readonly error: TickwireError | undefined;
}

export interface Live<T> {
  /** Returns the same object until something changes. */
  get(): LiveState<T>;
  /** Calls the listener now and after each change, until the returned function is called. */
  subscribe(listener: (state: LiveState<T>) => void): () => void;
}

export const CONNECTING: LiveState<never> = { value: undefined, status: "connecting", error: undefined };

/** Several values by their names, with the worst of their statuses. */
export function combine<T>(parts: readonly (readonly [name: string, part: Live<T>])[]): Live<Readonly<Record<string, LiveState<T>>>> {
  let state: LiveState<Record<string, LiveState<T>>> = CONNECTING;
  const get = (): typeof state => {
    const entries = parts.map(([name, part]) => [name, part.get()] as const);
    if (entries.every(([name, part]) => part === (state.value?.[name] ?? CONNECTING))) return state;
    const rank = ({ status, error }: LiveState<T>): number => 2 * STATUSES.indexOf(status) + (error ? 1 : 0);
    const worst = entries.map(([, part]) => part).reduce((worst, part) => (rank(part) > rank(worst) ? part : worst));
    return (state = { ...worst, value: Object.fromEntries(entries) });
  };
  return {
    get,
    subscribe(listener) {
      let isDue = true;
      const notify = (): void => {
        if (!isDue) return;
        isDue = false;
        guarded(listener, get());
      };
      // Each call copies all parts, so changes that arrive together share one.
      const schedule = (): void => {
        if (!isDue) soon(notify);
        isDue = true;
      };
      const stops = parts.map(([, part]) => part.subscribe(schedule));
      notify();
      return () => {
        isDue = false;
        for (const stop of stops) stop();
      };
    },
  };
}
