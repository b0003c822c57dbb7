// A user's test, which Jest runs without any configuration.
const { Tickwire, TickwireError } = require("@tickwire/client");
const { datafeed } = require("@tickwire/client/tradingview");
const { watchlist } = require("@tickwire/client/watchlist");

const isJsdom = typeof document !== "undefined";
const tw = new Tickwire(process.env.NODE_URL, { transport: isJsdom ? undefined : require("ws") });
const live = (it) => new Promise((resolve) => it.subscribe(({ status, value }) => status === "live" && resolve(value)));

afterAll(() => tw.close());

test("a table equals a plain object", async () => {
  const rows = await live(watchlist(tw, ["ACME"], ["bid"]));
  expect(rows).toStrictEqual({ ACME: { value: { bid: "1" }, status: "live", error: undefined } });
});

test("a request fails with the package's error", async () => {
  const error = await tw.history("NONE", "1m").catch((error) => error);
  expect(error).toBeInstanceOf(TickwireError);
  expect(error.code).toBe(isJsdom ? "no_transport" : "unknown_symbol");
});

test("the other entry points load", () => {
  expect(datafeed(tw, { onReset() {} })).toHaveProperty("getBars");
  expect(require("@tickwire/client/react")).toHaveProperty("useLive");
});
