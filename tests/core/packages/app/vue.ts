// Follows the README's composable. Everything that the package returns is kept in a deep `ref` or in `reactive`.
import { Tickwire, TickwireError, tableEntries } from "@tickwire/client";
import { watchlist } from "@tickwire/client/watchlist";
import { createApp, h, isProxy, reactive, ref } from "vue";

const tw = ref(new Tickwire("https://quotes.example"));
const symbols = reactive(["ACME", "600519", "7203"]);
const store = reactive({
  symbol: "ACME",
  list: watchlist(tw.value, symbols, ["bid"]),
  trades: tw.value.trades("ACME"),
  socket: tw.value.socket,
  found: "",
});

tw.value.search("ACME").then(([listing]) => (store.found = listing.symbol));
const failure = ref<unknown>();
tw.value.history("NONE", "1m").catch((error) => (failure.value = error));

const Screen = {
  setup() {
    const ticker = useLive(() => tw.value.ticker(store.symbol));
    const trades = useLive(() => store.trades);
    const list = useLive(() => store.list);
    return () => {
      const table = reactive(list.value).value;
      const rows = tableEntries(table).map(([symbol, row]) => `${symbol}=${row.value?.bid}`);
      const code = failure.value instanceof TickwireError && failure.value.code;
      return h("p", [ticker.value.value?.bid, trades.value.value?.[0]?.price, store.found, code, ...rows].join(" "));
    };
  },
};

createApp(Screen).mount("#app");
Object.assign(globalThis, { tw, store, isProxy });
