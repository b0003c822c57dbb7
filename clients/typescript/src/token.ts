/** Caches the token of one user, and knows when the next one is due. */

import { TickwireError } from "./error.js";

/** `null` and `undefined` mean that nobody is logged in. */
type MaybeToken = string | null | undefined;
export type TokenSource = MaybeToken | (() => MaybeToken | Promise<MaybeToken>);

const RENEWAL_PAUSE_MIN_MS = 1000;
/** A token is renewed after half of its time, but at most this long before its end. */
const RENEWAL_LEAD_MAX_MS = 60_000;
const SOURCE_TIMEOUT_MS = 10_000;

/** The remaining time of a JSON Web Token. Other tokens last until the server refuses them. */
function lifetimeMs(token: string): number {
  try {
    const { exp, iat } = JSON.parse(atob(token.split(".")[1]!.replace(/-/g, "+").replace(/_/g, "/"))) as { exp: number; iat: number };
    // A wrong clock of this machine makes the first one too long, or negative.
    const times = [exp * 1000 - Date.now(), (exp - iat) * 1000].filter((time) => time > 0);
    return times.length > 0 || exp === undefined ? Math.min(...times) : 0;
  } catch {
    return Infinity;
  }
}

export class Token {
  text = "";
  /** When `get` asks the application again. */
  dueAt = 0;
  readonly source: TokenSource;
  #loggedOutAt = 0;
  #pending: Promise<string> | undefined;

  constructor(source: TokenSource) {
    this.source = source;
  }

  get isRenewable(): boolean {
    return typeof this.source === "function";
  }

  /** The token, or an empty text if the application has none. */
  async get(): Promise<string> {
    if (Date.now() < this.dueAt) return this.text;
    return (this.#pending ??= this.#renew(this.source).finally(() => (this.#pending = undefined)));
  }

  /** The server has refused this token. */
  reject(text: string): void {
    if (text === this.text) this.dueAt = 0;
  }

  async #renew(source: TokenSource): Promise<string> {
    let timer: ReturnType<typeof setTimeout> | undefined;
    const late = new Promise<never>((_, reject) => (timer = setTimeout(reject, SOURCE_TIMEOUT_MS, "timeout after 10 s")));
    try {
      const result = (await Promise.race([typeof source === "function" ? source() : source, late])) ?? null;
      const text = String(result ?? "").trim();
      if (result !== null && !/^[!-~]+$/.test(text)) throw new Error("The token is empty or has invalid characters.");
      this.#loggedOutAt = text ? 0 : this.#loggedOutAt || Date.now();
      // The longer nobody is logged in, the less often the function is called: in the end, once a minute.
      const lifetime = text ? lifetimeMs(text) : Math.min(Date.now() - this.#loggedOutAt, 2 * RENEWAL_LEAD_MAX_MS);
      this.dueAt = Date.now() + Math.max(lifetime / 2, lifetime - RENEWAL_LEAD_MAX_MS, RENEWAL_PAUSE_MIN_MS);
      return (this.text = text);
    } catch (error) {
      throw new TickwireError("token_unavailable", `The option token has failed: ${error}`);
    } finally {
      clearTimeout(timer);
    }
  }
}
