/** Reads the HTTP API. */

import { TickwireError } from "./error.js";
import type { Token } from "./token.js";

export type Query = Readonly<Record<string, string | number | boolean | undefined>>;

const TIMEOUT_MS = 30_000;

/** The `URLSearchParams` of React Native can be incomplete. */
function encodeQuery(query: Query): string {
  const given = Object.entries(query).filter((pair): pair is [string, string] => pair[1] !== undefined);
  return given.map((pair) => pair.map(encodeURIComponent).join("=")).join("&");
}

export class Http {
  /** Replaced when the user changes, so a late result of the previous user's function reaches nobody. */
  token: Token;
  /** The parameter of joins and requests that the option `allowDelayed` adds. */
  readonly version: Query;
  readonly #address: string;

  constructor(address: string, token: Token, allowDelayed = false) {
    if (!/^((http|ws)s?:\/\/[^/?#@]+|(?=\/))[^?#]*$/i.test(address)) {
      throw new TickwireError("invalid_address", 'The address is invalid. Expected "https://host" or "/", with no query or password.');
    }
    this.#address = address
      .replace(/^\w+/, (scheme) => scheme.toLowerCase().replace("ws", "http"))
      .replace(/(\/socket)?\/*$/, "");
    this.token = token;
    this.version = allowDelayed ? { allow_delayed: true } : {};
  }

  /** A path needs the address of the page, which a rendering server does not have. So it is resolved late. */
  url(path: string): string {
    const url = this.#address + path;
    // The `URL` of React Native would append a slash.
    return url.startsWith("http") ? url : new URL(url, globalThis.location?.href).href;
  }

  /** A refused token is renewed once. If the user changes in the meantime, the request is repeated for the new one. */
  async get<T>(path: string, query: Query, signal?: AbortSignal): Promise<T> {
    const token = this.token;
    for (let tries = 1; token === this.token; tries++) {
      let text = "";
      try {
        text = await token.get();
        if (token !== this.token) break;
        const body = await this.#request<T>(path, query, text, signal);
        if (token === this.token) return body;
      } catch (error) {
        if (token !== this.token) break;
        if ((error as TickwireError).httpStatus !== 401 || !token.isRenewable || tries > 1) throw error;
        token.reject(text);
      }
    }
    return this.get(path, query, signal);
  }

  async #request<T>(path: string, query: Query, token: string, signal: AbortSignal | undefined): Promise<T> {
    if (!globalThis.fetch) throw new TickwireError("no_transport", "fetch is missing. Provide it as a global.");

    // React Native can lack `AbortSignal.timeout`.
    const timeout = new AbortController();
    const timer = setTimeout(() => timeout.abort(), TIMEOUT_MS);
    let answer: Response;
    let text: string;
    try {
      answer = await fetch(this.url(`${path}?${encodeQuery(query)}`), {
        headers: token ? { authorization: `Bearer ${token}` } : {},
        signal: signal ?? timeout.signal,
      });
      text = await answer.text();
    } catch (error) {
      if (signal?.aborted) throw error;
      // Node.js names the cause, but a browser hides it.
      const cause = (error as { cause?: Error }).cause?.message;
      const hint = cause ? `: ${cause}.` : ". Check the address and the server's setting origins.";
      throw new TickwireError("unreachable", `Cannot reach ${this.#address || "the server"}${hint}`);
    } finally {
      clearTimeout(timer);
    }

    let body: { code?: string; detail?: string } | undefined;
    try {
      body = JSON.parse(text);
      if (answer.ok) return body as T;
    } catch {
      // Tickwire always answers with JSON.
    }
    if (typeof body?.code === "string") throw new TickwireError(body.code, body.detail ?? body.code, answer.status);
    throw new TickwireError(
      answer.status < 500 ? "not_tickwire" : "unreachable",
      `The reply from ${this.#address}${path} (status ${answer.status}) is not from Tickwire.`,
      answer.status,
    );
  }
}
