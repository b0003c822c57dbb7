/**
 * Connects the parts of the page: the catalog lists the symbols, channels receive their updates, and the grid shows
 * them.
 */

import { Tickwire, type TickerChange } from "@tickwire/client";
import { CatalogReader, isFromServer, type Catalog } from "./catalog";
import { bindClock } from "./clock";
import { Dock } from "./dock";
import { lastTrade } from "./figures";
import { formatCount, quoteForShell } from "./format";
import { Grid } from "./grid";
import { isShortcut } from "./keys";
import { arrange, TABS, type Tab } from "./lists";
import { RateMeter } from "./meter";
import { parseRanking, parseStats, type Listing } from "./protocol";
import { middle, tickerFromListing, withChange, withListing, type Ticker } from "./quotes";
import { RadioButtons } from "./radio";
import { describe, EMPTY_SUMMARY, isRecovered, withReply } from "./resume";
import { Session, type Connection } from "./session";
import { SignIn } from "./signin";
import { describeClosed, describeStatus, SIGNED_OUT } from "./status";
import { bindTheme } from "./theme";
import { browserStorage, Watchlist } from "./watchlist";

/** The most rows: of the list, of a search, and of watched symbols beyond both. */
const SYMBOLS_MAX = 500;
const RESULTS_MAX = 100;
const WATCHED_MAX = 300;

/** How long after the last key the server is asked for the symbols that match. */
const SEARCH_DELAY_MS = 150;

/** How often to look for new symbols. */
const CATALOG_MS = 5000;

/** How often to look for symbols without a quote, which is more work for a cluster. */
const UNQUOTED_MS = 60_000;

const NO_SYMBOLS: Catalog = { listings: [], truncated: false };

function find<T extends HTMLElement>(id: string, kind: new () => T): T {
  const element = document.getElementById(id);
  if (!(element instanceof kind)) throw new TypeError(`the page has no ${kind.name} #${id}`);
  return element;
}

const findElement = (id: string): HTMLElement => find(id, HTMLElement);

const page = {
  connection: findElement("connection"),
  age: findElement("age"),
  resume: findElement("resume"),
  simulated: findElement("simulated"),
  problem: findElement("problem"),
  filter: find("filter", HTMLInputElement),
  watched: find("watched", HTMLButtonElement),
  rate: find("rate", HTMLSelectElement),
  drop: find("drop", HTMLButtonElement),
  updates: findElement("updates"),
  conflated: findElement("conflated"),
  lost: findElement("lost"),
  card: findElement("card"),
  grid: findElement("grid"),
  nomatch: findElement("nomatch"),
  truncated: findElement("truncated"),
  empty: findElement("empty"),
  example: findElement("example"),
};

/** What a command needs to find this server. */
const urlOption = location.origin === "http://127.0.0.1:4000" || location.origin === "http://localhost:4000" ? "" : ` --url ${location.origin}`;
for (const part of document.querySelectorAll(".url-option")) part.textContent = urlOption;

const signIn = new SignIn({
  button: find("account", HTMLButtonElement),
  form: find("signin", HTMLFormElement),
  reason: findElement("signin-reason"),
  field: find("token", HTMLInputElement),
});
const client = new Tickwire("/", { token: signIn.token ?? undefined });
const catalog = new CatalogReader(client);
const tickers = new Map<string, Ticker>();
const watchlist = new Watchlist(browserStorage());
const zoneOf = bindClock(find("zone", HTMLSelectElement), () => {
  for (const symbol of tickers.keys()) grid.invalidate(symbol);
  dock.reload();
  showStatus();
});
const grid = new Grid(findElement("rows"), tickers, watchlist, { open: (symbol) => dock.open(symbol), scrolled: joinVisible, zoneOf });
const labels = { all: "All", movers: "Movers", active: "Most active" };
const tabs = new RadioButtons(findElement("tabs"), { name: "tab", values: TABS, labels }, showTab);
/** The joined symbols: how to leave their topics, and whether their statistics have arrived. */
const joined = new Map<string, { leaveTicker(): void; leaveStats(): void; hasStats: boolean }>();
const meter = new RateMeter();
const totals = { received: 0, conflated: 0, lost: 0 };
let rejoins = EMPTY_SUMMARY;
let connection: Connection = "connecting";
let needsToken = false;
/** The first symbols by name with a quote, the first without one, and the results of the search. */
let firstSymbols = NO_SYMBOLS;
let unquoted = NO_SYMBOLS;
let found = NO_SYMBOLS;
let unquotedDueMs = 0;
/** The symbols that got their rows for a search, a ranking, the watchlist or the chart. */
const guests = new Set<string>();
/** The symbols of the chosen tab, and what to say if there are none. `null` for all symbols. */
let ranking: { symbols: readonly string[]; note: string } | null = null;
let rankingLeaves: (() => void)[] = [];
/** The number of the newest search. Answers to earlier ones are ignored. */
let searches = 0;
let isSearching = false;
let searchTimer: ReturnType<typeof setTimeout> | undefined;

function store(ticker: Ticker): void {
  tickers.set(ticker.symbol, ticker);
  grid.invalidate(ticker.symbol);
  dock.describe(ticker);
}

function apply(symbol: string, change: TickerChange): void {
  const before = tickers.get(symbol);
  if (before === undefined) return;
  const now = performance.now();
  const ticker = withChange(before, change, now);
  totals.received += change.received;
  totals.conflated += change.merged;
  totals.lost += change.lost;
  meter.add(change.received);
  grid.row(symbol)?.refuse(null);
  grid.row(symbol)?.remember(ticker, now);
  store(ticker);
  if (ticker.state !== before.state) session.report();
  if (change.recovered === undefined) return;
  rejoins = withReply(rejoins, change.recovered, change.received);
  showRejoins();
}

function forgetRejoins(): void {
  rejoins = EMPTY_SUMMARY;
  showRejoins();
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
  const visible = [...joined.keys()].flatMap((symbol) => tickers.get(symbol) ?? []);
  const times = visible.flatMap((ticker) => ticker.acceptedAtMs ?? []);
  const ageMs = times.length === 0 ? null : performance.now() - Math.max(...times);
  const isLate = visible.some(({ symbol }) => client.ticker(symbol).get().error?.code === "connection_late");
  const link = isLate ? "delayed" : connection;
  const hasLive = visible.some(({ state }) => state === "ok");
  const closed = link === "connected" ? describeClosed(visible, zoneOf) : null;
  const { state, label, age } = needsToken ? SIGNED_OUT : (closed ?? describeStatus(link, ageMs, hasLive));
  // Screen readers announce every write.
  if (page.connection.dataset.state !== state) page.connection.textContent = label;
  page.connection.dataset.state = state;
  page.age.textContent = age;
  // Without a connection, all prices are marked as old. An offline browser still reaches a server on its own machine.
  page.grid.dataset.live = String(link === "connected" || (link === "offline" && hasLive));
  page.grid.dataset.link = link;
  page.drop.disabled = connection !== "connected";
}

const session = new Session(client, {
  connection(state) {
    connection = state;
    showStatus();
  },
  interrupted: forgetRejoins,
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
    close: find("chart-close", HTMLButtonElement),
    legend: findElement("legend"),
    plot: findElement("plot"),
    newest: find("newest", HTMLButtonElement),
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
  },
);

bindTheme(find("theme", HTMLButtonElement), () => dock.recolour());

function followTicker(symbol: string): () => void {
  const live = client.ticker(symbol, { maxRate: page.rate.value === "raw" ? undefined : page.rate.value });
  return live.each(
    (change) => apply(symbol, change),
    ({ code }) => {
      if (live.get().status !== "refused") return;
      grid.row(symbol)?.refuse(code);
      grid.invalidate(symbol);
    },
  );
}

function join(symbol: string): void {
  const entry = { leaveTicker: followTicker(symbol), leaveStats: () => {}, hasStats: false };
  joined.set(symbol, entry);
  entry.leaveStats = client.stats(symbol).subscribe(({ value, status }) => {
    const ticker = tickers.get(symbol);
    if (value === undefined || status === "connecting" || ticker === undefined) return;
    entry.hasStats = true;
    store({ ...ticker, stats: parseStats(value) });
  });
}

function leave(symbol: string): void {
  joined.get(symbol)?.leaveTicker();
  joined.get(symbol)?.leaveStats();
  joined.delete(symbol);
  const ticker = tickers.get(symbol);
  if (ticker !== undefined) store({ ...ticker, position: null });
}

function changeRate(): void {
  forgetRejoins();
  for (const [symbol, entry] of joined) {
    entry.leaveTicker();
    entry.leaveTicker = followTicker(symbol);
  }
}

/** Joins the symbols in the window, and leaves all others. Their rows follow the catalog. */
function joinVisible(): void {
  for (const symbol of joined.keys()) if (!grid.inWindow.has(symbol)) leave(symbol);
  for (const symbol of grid.inWindow) if (!joined.has(symbol)) join(symbol);
  showStatus();
}

function list(listing: Listing, nowMs: number): void {
  const { symbol } = listing;
  const known = tickers.get(symbol);
  // The statistics of a channel are newer than those of a list.
  const { stats } = known !== undefined && joined.get(symbol)?.hasStats === true ? known : listing;
  const ticker = known === undefined ? tickerFromListing(listing, nowMs) : withListing(known, { ...listing, stats }, nowMs);
  const row = grid.row(symbol) ?? grid.add(symbol);
  if (middle(ticker.quote) !== middle(known?.quote ?? null)) row.remember(ticker, nowMs);
  store(ticker);
}

function unlist(symbol: string): void {
  leave(symbol);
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
  const all = [...tickers.values()];
  const simulated = all.filter((ticker) => ticker.simulated).length;
  const mixed = simulated > 0 && simulated < all.length;
  page.simulated.hidden = simulated === 0;
  page.simulated.textContent = mixed ? "partly simulated" : "simulated market";
  page.grid.dataset.mixed = String(mixed);
  // Columns without any value are left out.
  page.grid.dataset.quoted = String(all.some(({ quote }) => (quote?.bid ?? quote?.ask) !== undefined));
  page.grid.dataset.traded = String(all.some((ticker) => (lastTrade(ticker) ?? ticker.instrument.currency) !== undefined || ticker.acceptedAtMs === null));
  const isFirst = page.card.hidden && all.length > 0;
  page.card.hidden = all.length === 0;
  page.empty.hidden = all.length > 0;
  page.example.textContent = `${quoteForShell(`ticker:${all[0]?.symbol ?? "EURUSD"}`)}${urlOption}`;
  applyFilter();
  if (isFirst) grid.revealOpen();
}

/** Shows the symbols beyond the first ones that the user wants: those that match the filter, are ranked, are watched or have the chart. */
async function showFurtherSymbols(): Promise<void> {
  const search = ++searches;
  const query = page.filter.value.trim();
  const first = new Set(symbolsOf([...firstSymbols.listings, ...unquoted.listings]));
  const wanted = [dock.symbol ?? [], ranking?.symbols ?? [], watchlist.all.filter((symbol) => !first.has(symbol)).slice(0, WATCHED_MAX)];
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
  unquotedDueMs = performance.now() + UNQUOTED_MS;
  showListings(unquoted.listings);
}

async function refreshCatalog(): Promise<void> {
  firstSymbols = await catalog.first(SYMBOLS_MAX);
  if (firstSymbols.listings.length > 0) showListings(firstSymbols.listings);
  if (tickers.size === 0 || performance.now() >= unquotedDueMs) await refreshUnquoted();
  await showFurtherSymbols();
}

function showRanking(symbols: readonly string[], note: string): void {
  const hasNew = symbols.some((symbol) => !tickers.has(symbol) && ranking?.symbols.includes(symbol) !== true);
  ranking = { symbols, note };
  if (hasNew) void reporting(showFurtherSymbols());
  applyFilter();
}

function showTab(tab: Tab): void {
  tabs.mark(tab);
  for (const leave of rankingLeaves.splice(0)) leave();
  ranking = null;
  if (tab === "all") return applyFilter();
  showRanking([], "Loading…");
  const note = tab === "movers" ? "No symbol has moved today." : "No symbol has trades today.";
  // On a server's first day, no symbol has a previous close. Then the movers are those of 24 hours.
  const topics = tab === "movers" ? ["top:movers:day", "top:movers"] : ["top:active:day"];
  const lists: string[][] = [];
  rankingLeaves = topics.map((topic, index) =>
    client.follow(topic, tab).subscribe(({ value, status, error }) => {
      if (status === "refused") return showRanking([], `The server refused this list: ${error?.code}`);
      if (value === undefined) return;
      lists[index] = parseRanking(value);
      const [ofDay, rolling = []] = lists;
      if (ofDay !== undefined) showRanking(ofDay.length > 0 ? ofDay : rolling, note);
    }),
  );
}

/** Shows why a request for symbols has failed, or removes the last reason. */
async function reporting(request: Promise<void>): Promise<void> {
  // If the server cannot be reached, the connection state says so. Show only errors that the server sent.
  const error: unknown = await request.catch((error: unknown) => error);
  if (error !== undefined && !isFromServer(error)) return;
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
}

async function pollCatalog(): Promise<void> {
  if (!document.hidden) await reporting(refreshCatalog());
  setTimeout(() => void pollCatalog(), CATALOG_MS);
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
  if (watchlist.only) return "No watched symbol matches. The star of a row adds it to the watchlist.";
  return query === "" ? "Loading…" : `No symbol ${ranking === null ? "" : "of this list "}matches the search.`;
}

function applyFilter(): void {
  const query = page.filter.value.trim();
  page.nomatch.hidden = grid.show(arrange(tickers, { query, found: symbolsOf(found.listings), ranked: ranking?.symbols ?? null })) > 0;
  page.nomatch.textContent = explainNoRows(query);
  const hasMore = query === "" ? firstSymbols.truncated || unquoted.truncated : found.truncated;
  page.truncated.hidden = !hasMore || watchlist.only || ranking !== null;
  page.truncated.textContent =
    query === "" ? `The first ${SYMBOLS_MAX} symbols are shown. The search finds all others.` : "More symbols match. Type more of the name.";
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

page.rate.addEventListener("change", changeRate);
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
  session.report();
}, 1000);

tabs.mark("all");
session.report();
dock.followAddress();
void pollCatalog();
