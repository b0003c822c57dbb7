// The trading day and the session in statistics, the lists of the day, and the end of a bar.
import assert from "node:assert/strict";
import { test } from "node:test";
import { OPERATOR_KEY, joinPatiently, openLine, siteKey, startEdge } from "../../support/js/edge.mjs";
import { fileWith, formCluster, metric, restartAll, same, until } from "../../support/js/harness.mjs";
import { connect } from "../../support/js/phoenix.mjs";
import { SERVER } from "../../support/js/protocols.mjs";
import { READERS, gets } from "../../support/js/readers.mjs";
import { KEY, NEW_YORK, calendar, get, startCluster } from "./market.mjs";

const SITE = siteKey("paris", { allow: ["*"] });
const FRIDAY = "2024-03-01";
const MONDAY = "2024-03-04";
const WEEK = ["weekdays", "saturday", "sunday"];

let trades = 0;
const trade = (symbol, last, size, ts, more) => ({ symbol, trade: ++trades, last: String(last), last_size: String(size), ts, ...more });
const inNewYork = (date, time) => Date.parse(`${date}T${time}-05:00`) * 1000;
const topic = (node, name) => get(node, `/v1/topics/${name}`);
const udf = async (node, name) => (await get(node, `/udf/quotes?symbols=${name}`)).d[0].v;
const everywhere = (nodes, what, read, expected) => Promise.all(nodes.map((node) => same(`${what} at ${node.name}`, () => read(node), expected)));
const startSite = async (t, nodes) => startEdge(t, await openLine(t, nodes, 0), { settings: OPERATOR_KEY });

/** A node that has started after a day cannot know whether it has all its trades, so `gap` is left out. */
const figures = ({ day: { gap: _, ...day } }) => day;

/** Close 100, and after the weekend open 80 and last 82. */
const fall = (symbol) => [
  trade(symbol, 100, 10, inNewYork(FRIDAY, "15:59")),
  trade(symbol, 80, 3000, inNewYork(MONDAY, "09:30")),
  trade(symbol, 82, 2000, inNewYork(MONDAY, "10:00")),
];
const FALLEN = {
  date: MONDAY, price: "trade", open: "80", high: "82", low: "80", last: "82", volume: "5000", previous_close: "100", previous_date: FRIDAY,
  change: "-18", change_percent: "-18.00",
};

async function movers(node) {
  const { up, down } = await topic(node, "top:movers:day");
  return [...up, ...down].map((mover) => `${mover.symbol} ${mover.change_percent}`);
}

test("the figures of the trading day", async (t) => {
  const instruments = fileWith("instruments.csv", `symbol,name,exchange,splits\nUS.FELL,Fell Inc.,NYSE,\nUS.SPLIT,,,${MONDAY} 4:1\n`);
  const settings = `${calendar({ "US.*": NEW_YORK })}[market]\ninstruments = "${instruments}"\n${SITE}`;
  const nodes = await startCluster(t, settings, { mqtt: true });
  const all = [...nodes, await startSite(t, nodes)];
  const others = Array.from({ length: 6 }, (_, number) => `US.S${number}`);
  await nodes[0].publish(
    ...["US.FELL", ...others].flatMap(fall),
    { symbol: "US.FELL", bid: "81", ask: "83", ts: inNewYork(MONDAY, "10:01") },
    trade("US.SPLIT", 400, 1, inNewYork(FRIDAY, "15:59")), trade("US.SPLIT", 101, 4, inNewYork(MONDAY, "09:30")),
    trade("US.HALTED", 10, 1, inNewYork("2024-02-29", "10:00")), trade("US.HALTED", 1, 1, inNewYork(FRIDAY, "10:00")),
  );
  const listed = ["US.SPLIT 1.00", ...["US.FELL", ...others].map((symbol) => `${symbol} -18.00`)];

  await t.test("the change begins at the previous close, also after days of quiet", async () => {
    await everywhere(all, "the topic", async (node) => figures(await topic(node, "stats:US.FELL")), FALLEN);
    for (const path of ["/v1/quotes", "/v1/symbols?query=fell", "/v1/quotes/US.FELL"]) {
      await everywhere(all, path, async (node) => {
        const answer = await get(node, path);
        const { stats } = answer.quotes?.[0] ?? answer;
        return [figures(stats), stats.session.zone, stats.updates, stats.traded];
      }, [FALLEN, "America/New_York", 0, undefined]);
    }
  });

  await t.test("a split is not a fall", () => everywhere(all, "the previous close", async (node) => {
    const { day } = await topic(node, "stats:US.SPLIT");
    return [day.previous_close, day.change_percent];
  }, ["100", "1.00"]));

  await t.test("UDF has the name, the volume and the change of the day", () => everywhere(nodes, "the quote", async (node) => {
    const { description, exchange, lp, ch, chp, prev_close_price, volume } = await udf(node, "US.FELL");
    return [description, exchange, lp, ch, chp, prev_close_price, volume];
  }, ["Fell Inc.", "NYSE", 82, -18, -18, 100, 5000]));

  await t.test("the lists leave out a share that was not traded on the day", async () => {
    await everywhere(all, "the movers", movers, listed);
    await everywhere(all, "the most active", async (node) => {
      const { symbols } = await topic(node, "top:active:day");
      return symbols.map(({ symbol, traded }) => `${symbol} ${traded.change_percent}`);
    }, [...listed.slice(1), listed[0]]);
  });

  for (const door of ["WebSocket", "event stream", "gRPC", "MQTT 5"]) {
    await t.test(`${door} has the day, the session and the lists`, async (each) => {
      const open = (name) => READERS[door](each, nodes[1], SERVER, door === "MQTT 5" ? `$${name}` : name);
      const statistics = await open("stats:US.FELL");
      await gets(statistics, '"previous_close":"100"');
      await gets(statistics, '"zone":"America/New_York"');
      await gets(await open("top:movers:day"), '"change_percent":"-18.00"');
      await gets(await open("top:active:day"), '"volume":"5000"');
    });
  }

  await t.test("imported days are enough", async () => {
    const body = `date,open,high,low,close,volume\n${FRIDAY},100,100,100,100,10\n${MONDAY},80,82,80,82,5000\n`;
    const answer = await fetch(nodes[2].url("/v1/bars/US.TABLE?interval=1d"), { method: "POST", headers: { ...KEY, "content-type": "text/csv" }, body });
    assert.ok(answer.ok, await answer.text());
    listed.push("US.TABLE -18.00");
    await everywhere(all, "the topic", async (node) => figures(await topic(node, "stats:US.TABLE")), FALLEN);
    await everywhere(nodes, "the search", async (node) => figures((await get(node, "/v1/symbols?query=table")).unquoted[0].stats), FALLEN);
    await everywhere(nodes, "UDF", async (node) => (await udf(node, "US.TABLE")).chp, -18);
    await everywhere(all, "the movers", movers, listed);
  });

  await t.test("the figures survive a drain and a restart", async () => {
    await nodes[0].down();
    await everywhere(nodes.slice(1), "the movers after a drain", movers, listed);
    await nodes[0].up();
    await formCluster(nodes);
    await restartAll(nodes);
    await everywhere(nodes, "the movers after a restart", movers, listed);
    await everywhere(nodes, "the day", async (node) => figures(await topic(node, "stats:US.FELL")), FALLEN);
  });

  await t.test("without a calendar, the figures of 24 hours stay beside the day", async () => {
    const now = Date.now() * 1000;
    await nodes[0].publish(trade("PLAIN", 100, 1, now - 3 * 86_400e6), trade("PLAIN", 80, 3000, now), trade("PLAIN", 82, 2000, now));
    await everywhere(nodes, "both changes", async (node) => {
      const { day, traded, session } = await topic(node, "stats:PLAIN");
      return [day.change_percent, traded.change_percent, session, (await udf(node, "PLAIN")).chp];
    }, ["-18.00", "2.50", undefined, -18]);
    await everywhere(nodes, "the movers of today", movers, ["PLAIN -18.00"]);
  });
});

/** A market that is open for three of every six seconds in the next ten minutes. Its zone is one in which it is about noon. */
function blinkingMarket() {
  const offset = 12 - new Date().getUTCHours();
  const first = Math.floor(Date.now() / 6000) * 6000 + offset * 3_600_000;
  const clock = (seconds) => new Date(first + seconds * 1000).toISOString().slice(11, 19);
  const sessions = Array.from({ length: 100 }, (_, number) => `${clock(6 * number)}-${clock(6 * number + 3)}`);
  return { exchangeTimeZone: `Etc/GMT${offset > 0 ? "-" : "+"}${Math.abs(offset)}`, ...Object.fromEntries(WEEK.map((day) => [day, sessions])) };
}

test("events that the clock causes", { concurrency: true }, async (t) => {
  const nodes = await startCluster(t, calendar({ "US.*": { ...NEW_YORK, earlyCloses: { [MONDAY]: "13:30" } }, BLINK: blinkingMarket() }) + SITE);
  const clients = [...nodes, await startSite(t, nodes)].map((node) => connect(t, node));
  const join = (...names) => Promise.all(names.flatMap((name) => clients.map((client) => joinPatiently(client, name))));
  const closes = (topics, event, expected) => same(`the events ${event}`, () => topics.map((it) => it.of(event).map((bar) => bar.close)), topics.map(() => expected));

  await Promise.all([
    t.test("a market that opens or closes sends its statistics", async () => {
      for (const joined of await join("stats:BLINK")) {
        await until("an opening and a close", () => new Set(joined.of("stats").flatMap(({ session }) => session?.open ?? [])).size === 2);
        for (const { session } of joined.of("stats").filter((stats) => stats.session)) assert.equal(session.next % 6e6, session.open ? 3e6 : 0);
      }
    }),

    t.test("the symbols of closed markets are counted", async () => {
      await nodes[0].publish(trade("BLINK", 1, 1));
      const counts = new Set();
      await until("a count that follows the market", async () => {
        const { quotes } = await get(nodes[0], "/v1/quotes");
        const closed = quotes.filter(({ stats }) => stats.session?.open === false).map(({ symbol }) => symbol);
        const counted = await Promise.all(nodes.map((node) => metric(node, "tickwire_symbols_closed")));
        return counted.reduce((sum, count) => sum + count) === closed.length && counts.add(closed.includes("BLINK")).size === 2;
      });
    }),

    t.test("a bar is complete when its time is over, and comes once", async () => {
      const topics = await join("bars:COIN:1s:trade", "bars:COIN:1s:mid");
      for (const prices of [["5"], ["5", "6"]]) {
        const price = prices.at(-1);
        await nodes[0].publish(trade("COIN", price, 1), { symbol: "COIN", bid: price, ask: price });
        await closes(topics, "bar", prices);
      }
    }),

    t.test("recorded bars end with their session, and come again after a late auction", async () => {
      const topics = await join("bars:US.OLD:1h", "bars:US.OLD:1d");
      const seconds = await join("bars:US.OLD:1s");
      await nodes[0].publish(trade("US.OLD", 10, 1, inNewYork(MONDAY, "13:01")));
      await closes(seconds, "bar", ["10"]);
      await closes(topics, "bar", []);
      assert.equal((await topic(nodes[1], "bars:US.OLD:1d")).complete, undefined);
      await nodes[0].publish(trade("US.OLD", 11, 1, inNewYork(MONDAY, "13:29:59.900")));
      await closes(topics, "bar", ["11"]);
      assert.equal((await topic(nodes[1], "bars:US.OLD:15m")).complete, true);
      await nodes[0].publish(trade("US.OLD", 12, 900, inNewYork(MONDAY, "13:31:10"), { auction: "close" }));
      await closes(topics, "bar", ["11", "12"]);
    }),
  ]);
});
