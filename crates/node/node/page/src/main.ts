/**
 * Connects the parts of the page: the catalog lists the symbols, a watchlist follows those in view, and the grid
 * shows them.
 */

import { Tickwire, type LiveState } from "@tickwire/client";
import { watchlist } from "@tickwire/client/watchlist";
import { BASE_PATH } from "./base";
import { CatalogReader, isFromServer, type Catalog } from "./catalog";
import { bindClock } from "./clock";
import { showColumns } from "./columns";
import { Dock } from "./dock";
import { find, findButton, findElement } from "./elements";
import { quoteForShell } from "./format";
import { Grid } from "./grid";
import { showIndicators } from "./indicators";
import { isShortcut } from "./keys";
import { arrange, TABS, type Tab } from "./lists";
import type { Diagnostics, Sorting } from "./on-demand";
import { paced } from "./paced";
import type { Fields, Listing } from "./protocol";
import { tickerFromListing, withListing, type Ticker } from "./quotes";
import { RadioButtons } from "./radio";
import { followRanking, type Ranking } from "./rankings";
import { FIELDS, needsListing, withRow } from "./rows";
import { isOverLimit, Session, type Connection } from "./session";
import { SignIn } from "./signin";
import { bindTheme } from "./theme";
import { trendReader } from "./trends";
import { browserStorage, Watchlist } from "./watchlist";

/** The most rows: of the list, of a search, and of watched symbols beyond both. */
const SYMBOLS_MAX = 500;
const RESULTS_MAX = 100;
const WATCHED_MAX = 300;

/** How long after the last key the server is asked for the symbols that match. */
const SEARCH_DELAY_MS = 150;

/** The shortest time between two requests for listings, and the further time for each listing. A market can gain symbols all day. */
const PAUSE_MS = 1000;
const PAUSE_PER_LISTING_MS = 100;

/** How long to wait before a failed request for the list is repeated. */
const RETRY_MS = 5000;

const NO_SYMBOLS: Catalog = { listings: [], truncated: false };

const page = {
  problem: findElement("problem"),
  rankedLate: findElement("ranked-late"),
  filter: find("filter", HTMLInputElement),
  watched: findButton("watched"),
  rate: find("rate", HTMLSelectElement),
  diagnostics: findButton("diagnostics"),
  card: findElement("card"),
  nomatch: findElement("nomatch"),
  truncated: findElement("truncated"),
  empty: findElement("empty"),
  example: findElement("example"),
};

/** What a command needs to find this server. */
const server = location.origin + BASE_PATH;
const urlOption = /^http:..(127\.0\.0\.1|localhost):4000$/.test(server) ? "" : ` --url ${server}`;
for (const part of document.querySelectorAll(".url-option")) part.textContent = urlOption;

const signIn = new SignIn({
  button: findButton("account"),
  form: find("signin", HTMLFormElement),
  reason: findElement("signin-reason"),
  field: find("token", HTMLInputElement),
});
const client = new Tickwire(server, { token: signIn.token ?? undefined });
const catalog = new CatalogReader(client);
const tickers = new Map<string, Ticker>();
const starred = new Watchlist(browserStorage());
const zoneOf = bindClock(find("zone", HTMLSelectElement), () => {
  for (const symbol of tickers.keys()) grid.invalidate(symbol);
  dock.reload();
  showStatus();
});
const grid = new Grid(findElement("rows"), tickers, starred, { open: (symbol) => dock.open(symbol), scrolled: watchVisible, zoneOf, headline: findElement("headline") });
const readTrends = trendReader(client, tickers, grid);
const labels = { all: "All", movers: "Movers", active: "Most active" };
const tabs = new RadioButtons(findElement("tabs"), { name: "tab", values: TABS, labels }, showTab);
/** The rows that the watchlist has sent. */
const rows = new Map<string, LiveState<Fields>>();
/** The symbols whose listings must be read again. */
const outdated = new Set<string>();
// Phones often pay for their data.
if (matchMedia("(max-width: 820px), (pointer: coarse)").matches) page.rate.value = "1s";
let inView = watchlist(client, [], FIELDS, { maxRate: page.rate.value });
let sorting: Sorting | undefined;
let diagnostics: Diagnostics | undefined;
let connection: Connection = "connecting";
let needsToken = false;
/** The first symbols by name with a quote, the first without one, and the results of the search. */
let firstSymbols = NO_SYMBOLS;
let unquoted = NO_SYMBOLS;
let found = NO_SYMBOLS;
/** The number of quoted symbols when the list was last requested. */
let symbolCount: number | undefined;
/** The symbols that got their rows for a search, a ranking, the watchlist or the chart. */
const guests = new Set<string>();
/** The symbols of the chosen tab. `null` for all symbols. */
let ranking: Ranking | null = null;
let leaveRanking: (() => void) | undefined;
/** The number of the newest search. Answers to earlier ones are ignored. */
let searches = 0;
let isSearching = false;
let searchTimer: ReturnType<typeof setTimeout> | undefined;

function store(ticker: Ticker): void {
  tickers.set(ticker.symbol, ticker);
  grid.invalidate(ticker.symbol);
  dock.describe(ticker);
}

function showRows({ value = {} }: LiveState<Readonly<Record<string, LiveState<Fields>>>>): void {
  const now = performance.now();
  for (const [symbol, row] of Object.entries(value)) {
    const known = tickers.get(symbol);
    const before = rows.get(symbol);
    if (known === undefined || row === before || row.status === "connecting") continue;
    const ticker = withRow(known, row, before, now);
    if (row.value !== undefined && needsListing(known, ticker, row.value, before === undefined)) outdated.add(symbol);
    rows.set(symbol, row);
    grid.row(symbol)?.refuse(row.status === "refused" && !isOverLimit(row.error) ? (row.error?.code ?? null) : null);
    store(ticker);
  }
  if (outdated.size > 0) void refreshOutdated();
  session.report();
}

function showStatus(): void {
  const visible = [...grid.inWindow].flatMap((symbol) => tickers.get(symbol) ?? []);
  showIndicators({ connection, needsToken, visible, list: inView.get() }, zoneOf);
}

const session = new Session(client, {
  connection(state) {
    // A browser does not say why a socket is refused. A request does, for example if the token has expired.
    if (connection === "connected" && state === "reconnecting") void reporting(catalog.search("", 1));
    connection = state;
    showStatus();
  },
  interrupted: () => void refreshCatalog(),
});

const dock = new Dock(
  {
    section: findElement("chart"),
    title: findElement("chart-title"),
    instrument: findElement("chart-instrument"),
    intervals: findElement("intervals"),
    prices: findElement("prices"),
    book: findElement("book"),
    tape: findElement("tape"),
    close: findButton("chart-close"),
    legend: findElement("legend"),
    plot: findElement("plot"),
    newest: findButton("newest"),
    status: findElement("chart-status"),
    warning: findElement("chart-warning"),
  },
  { client, catalog, zoneOf },
  (symbol) => {
    document.title = symbol === null ? "Tickwire" : `${symbol} – Tickwire`;
    grid.markOpen(symbol);
    const ticker = tickers.get(symbol ?? "");
    if (ticker !== undefined) dock.describe(ticker);
    if (symbol === null) grid.focus();
    watchVisible();
  },
);

bindTheme(findButton("theme"), () => dock.recolour());

/** The rate is a parameter of a join, so it takes a new watchlist. */
function changeRate(): void {
  leaveInView();
  inView = watchlist(client, [], FIELDS, { maxRate: page.rate.value });
  watchVisible();
  leaveInView = inView.subscribe(showRows);
}

/** Watches the symbols in the window and that of the chart. All other rows keep their last values. */
function watchVisible(): void {
  const symbols = [...tickers.keys()].filter((symbol) => grid.inWindow.has(symbol) || symbol === dock.symbol);
  inView.set(symbols);
  void readTrends();
  for (const symbol of rows.keys()) {
    if (symbols.includes(symbol)) continue;
    const ticker = tickers.get(symbol);
    rows.delete(symbol);
    if (ticker !== undefined) store({ ...ticker, position: null });
  }
  diagnostics?.follow(page.diagnostics.ariaExpanded === "true" ? symbols.map((symbol) => tickers.get(symbol)?.copy ?? symbol) : [], page.rate.value);
  showStatus();
}

function list(listing: Listing, nowMs: number): void {
  const { symbol } = listing;
  const known = tickers.get(symbol);
  // The trading day of a watchlist is newer than that of a listing.
  const day = rows.has(symbol) ? known?.stats.day : undefined;
  const stats = { ...listing.stats, ...(day && { day }) };
  const ticker = known === undefined ? tickerFromListing(listing, nowMs) : withListing(known, { ...listing, stats }, nowMs);
  if (known === undefined) grid.add(symbol);
  store(ticker);
}

function unlist(symbol: string): void {
  rows.delete(symbol);
  grid.remove(symbol);
  tickers.delete(symbol);
  guests.delete(symbol);
}

function symbolsOf(listings: readonly Listing[]): string[] {
  return listings.map(({ symbol }) => symbol);
}

function showListings(listings: readonly Listing[]): void {
  const now = performance.now();
  for (const listing of listings) list(listing, now);
  showColumns(tickers);
  const all = [...tickers.values()];
  const isFirst = page.card.hidden && all.length > 0;
  page.card.hidden = all.length === 0;
  page.empty.hidden = all.length > 0;
  page.example.textContent = quoteForShell(`ticker:${all[0]?.copy ?? all[0]?.symbol ?? "EURUSD"}`) + urlOption;
  applyFilter();
  if (isFirst && grid.first !== undefined) dock.suggest(grid.first);
  if (isFirst) grid.revealOpen();
  watchVisible();
}

/** Shows the symbols beyond the first ones that the user wants: those that match the filter, are ranked, are watched or have the chart. */
async function showFurtherSymbols(): Promise<void> {
  const search = ++searches;
  const query = page.filter.value.trim();
  const first = new Set(symbolsOf([...firstSymbols.listings, ...unquoted.listings]));
  const wanted = [dock.symbol ?? [], ranking?.symbols ?? [], starred.all.filter((symbol) => !first.has(symbol)).slice(0, WATCHED_MAX)];
  const [results, named] = await Promise.all([
    query === "" ? NO_SYMBOLS : catalog.search(query, RESULTS_MAX),
    catalog.named(wanted.flat().filter((symbol) => !first.has(symbol))),
  ]);
  if (search !== searches) return;
  isSearching = false;
  found = results;
  const further = [...found.listings, ...named];
  const kept = new Set([...first, ...symbolsOf(further)]);
  // A server that has just started may not have all symbols yet. Their rows stay as long as there is room.
  for (const symbol of tickers.size > SYMBOLS_MAX ? tickers.keys() : guests) if (!kept.has(symbol)) unlist(symbol);
  for (const symbol of kept) if (!tickers.has(symbol)) guests.add(symbol);
  showListings(further);
}

/** Fills the list with symbols that have only an instrument or imported bars. */
async function refreshUnquoted(): Promise<void> {
  const room = SYMBOLS_MAX - firstSymbols.listings.length;
  const { listings, truncated } = room > 0 ? await catalog.search("", SYMBOLS_MAX) : NO_SYMBOLS;
  unquoted = { listings: listings.filter(({ position }) => position === null).slice(0, room), truncated };
  showListings(unquoted.listings);
}

async function readCatalog(): Promise<void> {
  firstSymbols = await catalog.first(SYMBOLS_MAX);
  if (firstSymbols.listings.length > 0) showListings(firstSymbols.listings);
  await refreshUnquoted();
  await showFurtherSymbols();
}

const refreshCatalog = paced(async (): Promise<number> => {
  const pauseMs = PAUSE_MS + PAUSE_PER_LISTING_MS * tickers.size;
  if ((await reporting(readCatalog())) || needsToken) return pauseMs;
  void refreshCatalog();
  return RETRY_MS;
});

const refreshOutdated = paced(async (): Promise<number> => {
  const symbols = [...outdated].filter((symbol) => rows.has(symbol));
  outdated.clear();
  const listings = await catalog.named(symbols).catch(() => []);
  showListings(listings.filter(({ symbol }) => tickers.has(symbol)));
  return PAUSE_MS;
});

function countChanged({ value }: LiveState<{ count: number }>): void {
  if (value === undefined) return;
  if (value.count !== (symbolCount ?? firstSymbols.listings.length)) void refreshCatalog();
  symbolCount = value.count;
}

function showRanking(next: Ranking): void {
  const hasNew = next.symbols.some((symbol) => !tickers.has(symbol) && ranking?.symbols.includes(symbol) !== true);
  ranking = next;
  if (hasNew) void reporting(showFurtherSymbols());
  applyFilter();
}

function showTab(tab: Tab): void {
  tabs.mark(tab);
  leaveRanking?.();
  ranking = tab === "all" ? null : { symbols: [], note: "Loading…" };
  leaveRanking = tab === "all" ? undefined : followRanking(client, tab, showRanking);
  applyFilter();
}

/** Shows why a request for symbols has failed, or removes the last reason. Returns whether it has succeeded. */
async function reporting(request: Promise<unknown>): Promise<boolean> {
  // If the server cannot be reached, the connection state says so. Show only errors that the server sent.
  const error: unknown = await request.then(() => {}, (error: unknown) => error);
  if (error !== undefined && !isFromServer(error)) return false;
  const neededToken = needsToken;
  needsToken = error?.httpStatus === 401;
  page.problem.hidden = error === undefined || needsToken;
  page.problem.textContent = error?.message ?? "";
  document.documentElement.toggleAttribute("data-signed-out", needsToken);
  if (error?.httpStatus === 401) {
    signIn.demand(error.message);
    session.disconnect();
  } else if (neededToken) {
    signIn.withdraw();
    session.connect();
  }
  showStatus();
  return error === undefined;
}

function filterChanged(): void {
  clearTimeout(searchTimer);
  searches += 1;
  found = NO_SYMBOLS;
  isSearching = true;
  searchTimer = setTimeout(() => void reporting(showFurtherSymbols()), SEARCH_DELAY_MS);
  applyFilter();
}

function explainNoRows(query: string): string {
  if (ranking?.symbols.length === 0) return ranking.note;
  if (isSearching) return "Searching…";
  if (starred.only) return "No watched symbol matches. The star of a row adds it to the watchlist.";
  return query === "" ? "Loading…" : `No symbol ${ranking === null ? "" : "of this list "}matches the search.`;
}

function applyFilter(): void {
  const query = page.filter.value.trim();
  const symbols = arrange(tickers, { query, found: symbolsOf(found.listings), ranked: ranking?.symbols ?? null });
  page.nomatch.hidden = grid.show(sorting?.arrange(symbols) ?? symbols) > 0;
  page.nomatch.textContent = explainNoRows(query);
  const hasMore = query === "" ? firstSymbols.truncated || unquoted.truncated : found.truncated;
  page.truncated.hidden = !hasMore || starred.only || ranking !== null;
  page.truncated.textContent =
    query === "" ? `The first ${SYMBOLS_MAX} symbols are shown. The search finds all others.` : "More symbols match. Type more of the name.";
  page.rankedLate.hidden = !ranking?.isDelayed;
  page.watched.setAttribute("aria-pressed", String(starred.only));
  showStatus();
}

async function sortBy(header: HTMLElement): Promise<void> {
  const { Sorting } = await import("./on-demand");
  sorting ??= new Sorting(client, applyFilter);
  sorting.toggle(header);
}

async function toggleDiagnostics(): Promise<void> {
  const { Diagnostics } = await import("./on-demand");
  diagnostics ??= new Diagnostics(client, findElement);
  page.diagnostics.ariaExpanded = String(!findElement("diagnostics-panel").toggleAttribute("hidden"));
  watchVisible();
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

for (const header of document.querySelectorAll<HTMLElement>("[data-column]")) header.addEventListener("click", () => void sortBy(header));
page.diagnostics.addEventListener("click", () => void toggleDiagnostics());
page.rate.addEventListener("change", changeRate);
findElement("drop").addEventListener("click", () => session.drop());
findElement("reconnect").addEventListener("click", () => client.reconnect());
page.watched.addEventListener("click", () => {
  starred.only = !starred.only;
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

setInterval(() => {
  showColumns(tickers);
  grid.paintAges(performance.now());
  void readTrends();
  session.report();
}, 1000);

let leaveInView = inView.subscribe(showRows);
client.follow<{ count: number }>("$symbols:count", "count").subscribe(countChanged);
tabs.mark("all");
dock.followAddress();
void refreshCatalog();
