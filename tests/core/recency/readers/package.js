// Follows each kind of value with the package for TypeScript.
import { Tickwire } from "@tickwire/client";
import { watchlist } from "@tickwire/client/watchlist";

const tw = new Tickwire(settings.url, { token: settings.token });
const shown = new Map();

function follow(name, live, priceOf, isMarked = () => false) {
  live.subscribe(({ value, status, error }) => {
    shown.set(name, { name, price: value && priceOf(value), isLive: status === "live" && !isMarked(value), reason: error?.code ?? value?.reason });
    probe.note(shown.get(name));
  });
}

const rowOf = (list, symbol) => ({ subscribe: (listener) => list.subscribe((state) => listener(state.value?.[symbol] ?? state)) });
const prices = watchlist(tw, settings.symbols, ["bid"]);
const days = watchlist(tw, settings.symbols, ["close"]);

for (const symbol of settings.symbols) {
  follow(`watchlist bid ${symbol}`, rowOf(prices, symbol), (row) => row.bid);
  follow(`watchlist close ${symbol}`, rowOf(days, symbol), (row) => row.close);
  follow(`bid ${symbol}`, tw.ticker(symbol), (quote) => quote.bid);
  follow(`last ${symbol}`, tw.ticker(symbol), (quote) => quote.last);
  follow(`book ${symbol}`, tw.book(symbol), (book) => book.bids[0]?.[0]);
  follow(`trades ${symbol}`, tw.trades(symbol), (trades) => trades[0]?.price);
  follow(`bars ${symbol}`, tw.bars(symbol, "1h", { price: "trade" }), (bars) => bars.at(-1)?.close);
  follow(`stats ${symbol}`, tw.stats(symbol), (stats) => stats.traded?.last);
  const rankedPrice = ({ symbols }) => symbols.find((entry) => entry.symbol === symbol)?.traded.last;
  follow(`ranking ${symbol}`, tw.follow("top:active", "active"), rankedPrice, ({ stale }) => stale?.includes(symbol));
}
probe.poll(() => shown.values());
