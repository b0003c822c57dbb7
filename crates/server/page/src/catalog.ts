/** Loads the symbols that the page shows from `GET /v1/quotes` and `GET /v1/symbols`. */

import { parseListingPage, type Listing } from "./protocol";

export interface Catalog {
  readonly listings: readonly Listing[];
  /** Whether the server has more symbols than these. */
  readonly truncated: boolean;
}

/** The list could not be loaded. The message is shown to the user. */
export class CatalogError extends Error {
  /** Whether the server wants a token, or another one. */
  readonly needsToken: boolean;

  constructor(message: string, needsToken = false) {
    super(message);
    this.needsToken = needsToken;
  }
}

/** The longest list of names in one request. Proxies refuse addresses of more than 8 KiB. */
const NAMES_PER_REQUEST = 40;

async function describeProblem(response: Response): Promise<string> {
  const problem: unknown = await response.json().catch(() => null);
  const { title, detail } = (problem ?? {}) as { title?: unknown; detail?: unknown };
  const words = [title, detail].filter((part) => typeof part === "string" && part !== "");
  return words.length > 0 ? words.join(": ") : `the server responded with status ${response.status}`;
}

/** All methods reject with a `CatalogError`, or with the error of `fetch` if the server cannot be reached. */
export class CatalogReader {
  readonly #headers: Readonly<Record<string, string>>;

  constructor(token: string | null) {
    this.#headers = token === null ? {} : { authorization: `Bearer ${token}` };
  }

  /** The first `max` symbols by name. */
  async first(max: number): Promise<Catalog> {
    const page = await this.#read("/v1/quotes", { limit: String(max) });
    // A page of all quotes leaves out those that the token does not allow. A search skips them, but is more work for a cluster.
    return page.truncated && page.listings.length < max ? this.search("", max) : page;
  }

  /** The `max` symbols that match the words in `query` best. */
  search(query: string, max: number): Promise<Catalog> {
    return this.#read("/v1/symbols", { query, limit: String(max) });
  }

  /** Those of these symbols that the server has. */
  async named(symbols: readonly string[]): Promise<Listing[]> {
    const parts: Promise<Catalog>[] = [];
    for (let at = 0; at < symbols.length; at += NAMES_PER_REQUEST) {
      parts.push(this.#read("/v1/symbols", { names: symbols.slice(at, at + NAMES_PER_REQUEST).join(",") }));
    }
    return (await Promise.all(parts)).flatMap((part) => part.listings);
  }

  async #read(path: string, params: Readonly<Record<string, string>>): Promise<Catalog> {
    const response = await fetch(`${path}?${new URLSearchParams(params)}`, { headers: this.#headers });
    if (!response.ok) throw new CatalogError(await describeProblem(response), response.status === 401);
    const page = parseListingPage(await response.json().catch(() => null));
    if (page === null) throw new CatalogError(`the response of ${path} is not a list of quotes`);
    return { listings: page.quotes, truncated: page.next !== null || page.more };
  }
}
