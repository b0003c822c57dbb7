/** Loads the symbols that the page shows from `GET /v1/quotes` and `GET /v1/symbols`. */

import { TickwireError, type Tickwire } from "@tickwire/client";
import { COPY_PREFIX, parseListingPage, type Listing } from "./protocol";

export interface Catalog {
  readonly listings: readonly Listing[];
  /** Whether the server has more symbols than these. */
  readonly truncated: boolean;
}

/** Whether the server has answered with this error. Otherwise the state of the connection explains it. */
export function isFromServer(error: unknown): error is TickwireError {
  return error instanceof TickwireError && error.httpStatus !== undefined;
}

/** The longest list of names in one request. Proxies refuse addresses of more than 8 KiB. */
const NAMES_PER_REQUEST = 40;

export class CatalogReader {
  readonly #client: Tickwire;

  constructor(client: Tickwire) {
    this.#client = client;
  }

  /** The first `max` symbols by name. */
  async first(max: number): Promise<Catalog> {
    const page = await this.#read("/v1/quotes", { limit: String(max) });
    // A page of all quotes has gaps for those that the token does not allow, and it has expired contracts. A search skips
    // both, but is more work for a cluster.
    const hasGaps = page.truncated && page.listings.length < max;
    const hasContracts = page.listings.some(({ instrument }) => instrument.expiry !== undefined);
    return hasGaps || hasContracts ? this.search("", max) : page;
  }

  /** The `max` symbols that match the words in `query` best. */
  search(query: string, max: number): Promise<Catalog> {
    return this.#read("/v1/symbols", { query, limit: String(max) });
  }

  /** Those of these symbols that the server has, or their delayed copies if the user may read only those. */
  async named(symbols: readonly string[]): Promise<Listing[]> {
    const listings = await this.#exactly(symbols);
    const missing = symbols.filter((name) => !listings.some(({ symbol, copy }) => (copy ?? symbol) === name));
    const copies = await this.#exactly(missing.map((symbol) => COPY_PREFIX + symbol));
    return [...listings, ...copies.filter(({ copy }) => copy)];
  }

  async #exactly(symbols: readonly string[]): Promise<Listing[]> {
    const parts: Promise<Catalog>[] = [];
    for (let at = 0; at < symbols.length; at += NAMES_PER_REQUEST) {
      parts.push(this.#read("/v1/symbols", { names: symbols.slice(at, at + NAMES_PER_REQUEST).join(",") }));
    }
    return (await Promise.all(parts)).flatMap((part) => part.listings);
  }

  async #read(path: string, params: Readonly<Record<string, string>>): Promise<Catalog> {
    const page = parseListingPage(await this.#client.request(path, params));
    if (page === null) throw new TickwireError("not_tickwire", `the response of ${path} is not a list of quotes`, 200);
    return { listings: page.quotes, truncated: page.next !== null || page.more };
  }
}
