/**
 * Connects the parts of the page: the catalog lists the symbols, channels receive their updates, and the grid shows
 * them.
 */

import { CatalogError, CatalogReader, type Catalog } from "./catalog";
import { Dock } from "./dock";
import { formatCount, quoteForShell } from "./format";
import { Grid } from "./grid";
import { isShortcut } from "./keys";
import { RateMeter } from "./meter";
import type { Listing } from "./protocol";
import { applySnapshot, applyState, applyUpdate, tickerFromListing, withListing, type TickerChange, type Ticker } from "./quotes";
import { describe, EMPTY_SUMMARY, isRecovered, withReply } from "./resume";
import { Session, type Connection, type Rate } from "./session";
import { SignIn } from "./signin";
import { describeStatus, isFresh, SIGNED_OUT } from "./status";
import { bindTheme } from "./theme";
import { browserStorage, Watchlist } from "./watchlist";

/** The most rows: of the list, of a search, and of watched symbols beyond both. Together they are below the number of channels that a socket may have. */
const SYMBOLS_MAX = 500;
const RESULTS_MAX = 100;
const WATCHED_MAX = 300;

/** How long after the last key the server is asked for the symbols that match. */
const SEARCH_DELAY_MS = 150;

/** How often to look for new symbols. */
const CATALOG_MS = 5000;

function find<T extends HTMLElement>(id: string, kind: new () => T): T {
  const element = document.getElementById(id);
  if (!(element instanceof kind)) throw new TypeError(`the page has no ${kind.name} #${id}`);
  return element;
}

const page = {
  connection: find("connection", HTMLElement),
  age: find("age", HTMLElement),
  resume: find("resume", HTMLElement),
  simulated: find("simulated", HTMLElement),
  problem: find("problem", HTMLElement),
  filter: find("filter", HTMLInputElement),
  watched: find("watched", HTMLButtonElement),
  rate: find("rate", HTMLSelectElement),
  drop: find("drop", HTMLButtonElement),
  updates: find("updates", HTMLElement),
  conflated: find("conflated", HTMLElement),
  lost: find("lost", HTMLElement),
  card: find("card", HTMLElement),
  grid: find("grid", HTMLElement),
  change: find("change", HTMLElement),
  nomatch: find("nomatch", HTMLElement),
  truncated: find("truncated", HTMLElement),
  empty: find("empty", HTMLElement),
  example: find("example", HTMLElement),
};

/** What a command needs to find this server. */
const urlOption = location.origin === "http://127.0.0.1:4000" || location.origin === "http://localhost:4000" ? "" : ` --url ${location.origin}`;
for (const part of document.querySelectorAll(".url-option")) part.textContent = urlOption;

const signIn = new SignIn({
  button: find("account", HTMLButtonElement),
  form: find("signin", HTMLFormElement),
  reason: find("signin-reason", HTMLElement),
  field: find("token", HTMLInputElement),
});
const { token } = signIn;
const catalog = new CatalogReader(token);
const tickers = new Map<string, Ticker>();
const watchlist = new Watchlist(browserStorage());
const grid = new Grid(find("rows", HTMLElement), tickers, watchlist, (symbol) => dock.open(symbol));
const meter = new RateMeter();
const totals = { received: 0, conflated: 0, lost: 0 };
let rejoins = EMPTY_SUMMARY;
let connection: Connection = "connecting";
let needsToken = false;
/** The first symbols by name. If the server has more, the filter is also a search on the server. */
let firstSymbols: Catalog = { listings: [], truncated: false };
/** The number of the newest search. Answers to earlier ones are ignored. */
let searches = 0;
let isSearching = false;
let searchTimer: ReturnType<typeof setTimeout> | undefined;

function store(ticker: Ticker): void {
  tickers.set(ticker.symbol, ticker);
  grid.invalidate(ticker.symbol);
}

/** Applies a message to its symbol. Returns the number of updates in it. */
function apply(symbol: string, change: (ticker: Ticker, nowMs: number) => TickerChange): number {
  const before = tickers.get(symbol);
  if (before === undefined) return 0;
  const now = performance.now();
  const { ticker, tally } = change(before, now);
  totals.received += tally.received;
  totals.conflated += tally.conflated;
  totals.lost += tally.lost;
  meter.add(tally.received);
  grid.row(symbol)?.remember(ticker, now);
  store(ticker);
  return tally.received;
}

function showRejoins(): void {
  const recovered = isRecovered(rejoins);
  page.resume.textContent = describe(rejoins);
  if (recovered === null) {
    delete page.resume.dataset.recovered;
    delete page.resume.dataset.missed;
  } else {
    page.resume.dataset.recovered = String(recovered);
    page.resume.dataset.missed = String(rejoins.missed);
  }
}

function showStatus(): void {
  const newestAtMs = grid.newestPriceAtMs();
  const ageMs = newestAtMs === null ? null : performance.now() - newestAtMs;
  const { state, label, age } = needsToken ? SIGNED_OUT : describeStatus(connection, ageMs);
  // Screen readers announce every write.
  if (page.connection.dataset.state !== state) page.connection.textContent = label;
  page.connection.dataset.state = state;
  page.age.textContent = age;
  // Without a connection, all prices are marked as old. An offline browser still reaches a server on its own machine.
  page.grid.dataset.live = String(connection === "connected" || (connection === "offline" && isFresh(ageMs)));
  page.drop.disabled = connection !== "connected";
}

const session = new Session(
  { endpoint: "/socket", token, rate: page.rate.value as Rate },
  {
    position: (symbol) => tickers.get(symbol)?.position ?? null,
    connection(state) {
      connection = state;
      showStatus();
    },
    interrupted() {
      rejoins = EMPTY_SUMMARY;
      showRejoins();
    },
    joined(symbol, snapshot, resuming) {
      grid.row(symbol)?.refuse(null);
      const missed = apply(symbol, (ticker, now) => applySnapshot(ticker, snapshot, now));
      if (!resuming) return;
      rejoins = withReply(rejoins, snapshot.recovered, missed);
      showRejoins();
    },
    refused(symbol, reason) {
      grid.row(symbol)?.refuse(reason);
      grid.invalidate(symbol);
    },
    update: (symbol, update) => void apply(symbol, (ticker, now) => applyUpdate(ticker, update, now)),
    snapshot: (symbol, snapshot) => void apply(symbol, (ticker, now) => applySnapshot(ticker, snapshot, now)),
    feedState(symbol, state) {
      const ticker = tickers.get(symbol);
      if (ticker !== undefined) store(applyState(ticker, state));
    },
  },
);

const dock = new Dock(
  {
    section: find("chart", HTMLElement),
    title: find("chart-title", HTMLElement),
    intervals: find("intervals", HTMLElement),
    prices: find("prices", HTMLElement),
    tape: find("tape", HTMLElement),
    close: find("chart-close", HTMLButtonElement),
    legend: find("legend", HTMLElement),
    plot: find("plot", HTMLElement),
    newest: find("newest", HTMLButtonElement),
    status: find("chart-status", HTMLElement),
  },
  { token, channel: (topic, params) => session.channel(topic, params) },
  (symbol) => {
    document.title = symbol === null ? "Tickwire" : `${symbol} – Tickwire`;
    grid.markOpen(symbol);
    if (symbol === null) grid.focus();
  },
);

bindTheme(find("theme", HTMLButtonElement), () => dock.recolour());

function list(listing: Listing, nowMs: number): void {
  const known = tickers.get(listing.symbol);
  if (known !== undefined) {
    store(withListing(known, listing, nowMs));
    return;
  }
  const ticker = tickerFromListing(listing, nowMs);
  grid.add(ticker.symbol).remember(ticker, nowMs);
  store(ticker);
  session.add(ticker.symbol);
}

/** Removes the rows of all other symbols, and leaves their channels. */
function keepOnly(symbols: ReadonlySet<string>): void {
  for (const symbol of tickers.keys()) {
    if (symbols.has(symbol)) continue;
    session.remove(symbol);
    grid.remove(symbol);
    tickers.delete(symbol);
  }
}

function showListings(listings: readonly Listing[]): void {
  const now = performance.now();
  for (const listing of listings) list(listing, now);
  const all = [...tickers.values()];
  const simulated = all.filter((ticker) => ticker.simulated).length;
  const mixed = simulated > 0 && simulated < all.length;
  page.simulated.hidden = simulated === 0;
  page.simulated.textContent = mixed ? "partly simulated" : "simulated market";
  page.grid.dataset.mixed = String(mixed);
  const hasDays = all.some((ticker) => ticker.day !== null);
  page.change.title = `Change of the mid price ${hasDays ? "in the last 24 hours" : "since this page was opened"}`;
  const isFirst = page.card.hidden && all.length > 0;
  page.card.hidden = all.length === 0;
  page.empty.hidden = all.length > 0;
  page.example.textContent = `${quoteForShell(`ticker:${all[0]?.symbol ?? "EURUSD"}`)}${urlOption}`;
  applyFilter();
  if (isFirst) grid.revealOpen();
}

/** Shows the symbols beyond the first ones that the user wants: those that match the filter, are watched or have the chart. */
async function showFurtherSymbols(): Promise<void> {
  const search = ++searches;
  const query = page.filter.value.trim();
  const first = new Set(firstSymbols.listings.map(({ symbol }) => symbol));
  const wanted = [dock.symbol ?? [], watchlist.all].flat().filter((symbol) => !first.has(symbol));
  const [found, named] = await Promise.all([
    query === "" ? null : catalog.search(query, RESULTS_MAX),
    catalog.named(wanted.slice(0, WATCHED_MAX)),
  ]);
  if (search !== searches) return;
  isSearching = false;
  const further = [...(found?.listings ?? []), ...named];
  keepOnly(new Set([...first, ...further.map(({ symbol }) => symbol)]));
  page.truncated.hidden = found?.truncated === false || watchlist.only;
  page.truncated.textContent =
    found === null ? `The first ${SYMBOLS_MAX} symbols are shown. The search finds all others.` : "More symbols match. Type more of the name.";
  showListings(further);
}

async function refreshCatalog(): Promise<void> {
  firstSymbols = await catalog.first(SYMBOLS_MAX);
  showListings(firstSymbols.listings);
  if (firstSymbols.truncated) return showFurtherSymbols();
  // A server that has just started may not have all symbols yet. Their rows stay as long as there is room.
  if (tickers.size > SYMBOLS_MAX) keepOnly(new Set(firstSymbols.listings.map(({ symbol }) => symbol)));
  page.truncated.hidden = true;
}

/** Shows why a request for symbols has failed, or removes the last reason. */
async function reporting(request: Promise<void>): Promise<void> {
  // If the server cannot be reached, the connection state says so. Show only errors that the server sent.
  const error: unknown = await request.catch((error: unknown) => error);
  if (error !== undefined && !(error instanceof CatalogError)) return;
  const neededToken = needsToken;
  needsToken = error?.needsToken ?? false;
  page.problem.hidden = error === undefined || needsToken;
  page.problem.textContent = error?.message ?? "";
  document.documentElement.toggleAttribute("data-signed-out", needsToken);
  if (error?.needsToken === true) {
    signIn.demand(error.message);
    session.disconnect();
  } else if (neededToken) {
    signIn.withdraw();
    session.connect();
  }
  showStatus();
}

async function pollCatalog(): Promise<void> {
  if (!document.hidden) await reporting(refreshCatalog());
  setTimeout(() => void pollCatalog(), CATALOG_MS);
}

function filterChanged(): void {
  clearTimeout(searchTimer);
  isSearching = firstSymbols.truncated;
  if (isSearching) searchTimer = setTimeout(() => void reporting(showFurtherSymbols()), SEARCH_DELAY_MS);
  applyFilter();
}

function applyFilter(): void {
  page.nomatch.hidden = grid.filter(page.filter.value) > 0 || tickers.size === 0;
  const nothing = watchlist.only ? "No watched symbol matches. The star of a row adds it to the watchlist." : "No symbol matches the search.";
  page.nomatch.textContent = isSearching ? "Searching…" : nothing;
  page.watched.setAttribute("aria-pressed", String(watchlist.only));
  showStatus();
}

function showTotals(elapsedMs: number): void {
  page.updates.textContent = formatCount(meter.tick(elapsedMs));
  page.updates.dataset.total = String(totals.received);
  for (const name of ["conflated", "lost"] as const) {
    page[name].textContent = formatCount(totals[name]);
    page[name].dataset.total = String(totals[name]);
  }
  page.lost.classList.toggle("bad", totals.lost > 0);
}

function onKey(event: KeyboardEvent): void {
  if (event.key === "/" && isShortcut(event)) {
    event.preventDefault();
    page.filter.select();
    page.filter.focus();
  }
  if (event.key !== "Escape") return;
  if (dock.isOpen && event.target !== page.filter) {
    dock.close();
  } else if (event.target === page.filter || page.filter.value !== "") {
    page.filter.value = "";
    filterChanged();
    grid.focus();
  }
}

page.rate.addEventListener("change", () => session.setRate(page.rate.value as Rate));
page.drop.addEventListener("click", () => session.drop());
page.watched.addEventListener("click", () => {
  watchlist.only = !watchlist.only;
  filterChanged();
});
page.filter.addEventListener("input", filterChanged);
page.filter.addEventListener("keydown", (event) => {
  if (event.key !== "ArrowDown" && event.key !== "Enter") return;
  event.preventDefault();
  grid.focus();
});
document.addEventListener("keydown", onKey);
for (const change of ["online", "offline"]) addEventListener(change, () => session.report());

let tickedAtMs = performance.now();
setInterval(() => {
  const now = performance.now();
  showTotals(now - tickedAtMs);
  tickedAtMs = now;
  grid.paintAges(now);
  showStatus();
}, 1000);

session.connect();
dock.followAddress();
void pollCatalog();
