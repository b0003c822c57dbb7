// An app that uses each kind of call, and passes its screen to `show`.
import "./environment";
import { Tickwire, TickwireError, tableEntries } from "@tickwire/client";
import { useLive } from "@tickwire/client/react";
import { watchlist } from "@tickwire/client/watchlist";
import { createElement } from "react";
import { create } from "react-test-renderer";

function Screen({ tw, list, answers }) {
  const ticker = useLive(tw.ticker("S&P"));
  const trades = useLive(tw.trades("S&P")).value;
  const bars = useLive(tw.bars("S&P", "1d", { price: "trade" })).value;
  const rows = tableEntries(useLive(list).value).map(([symbol, row]) => `${symbol}=${row.value?.last}`);
  globalThis.show([ticker.status, ticker.value?.last, trades?.[0]?.price, bars?.at(-1)?.close, ...rows, ...answers]);
  return null;
}

async function start(url, token) {
  const tw = new Tickwire(url, { token: async () => token });
  globalThis.tw = tw;

  const [{ symbol }] = await tw.search("S&P");
  const history = await tw.history("S&P", "1m", { from: new Date(0), price: "trade" });
  const error = await tw.history("NONE", "1m").catch((error) => error);
  const answers = [symbol, history[0].open, error instanceof TickwireError && error.code];
  create(createElement(Screen, { tw, list: watchlist(tw, ["S&P", "7203"], ["last"]), answers }));
}

globalThis.start = (url, token) => start(url, token).catch((error) => console.error(String(error)));
