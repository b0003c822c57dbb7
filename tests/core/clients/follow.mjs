// Subscribes to symbols with phoenix.js and checks all updates: `node follow.mjs SOCKET SYMBOL...`. Prints `ready` once all topics are joined. When
// its input closes, prints a report for each symbol as JSON and exits.
import { once } from "node:events";
import { follow } from "./behaviours.mjs";
import { clients } from "./clients.mjs";

// phoenix.js logs responses that it cannot parse, such as an error page of the load balancer. The standard output is only for results.
console.log = console.error;

const [url, ...symbols] = process.argv.slice(2);
/** One client for each transport, and an older version. */
const names = ["phoenix.js 1.8 over websocket", "phoenix.js 1.7 over websocket", "phoenix.js 1.8 over longpoll"];

const followed = [];
for (const client of clients.filter(({ name }) => names.includes(name))) {
  const connection = client.open({ url, heartbeatIntervalMs: 2_000 });
  for (const symbol of symbols) followed.push({ client: client.name, symbol, connection, ...(await follow(client, connection, symbol)) });
}
process.stdout.write("ready\n");

process.stdin.resume();
await once(process.stdin, "end");
const seen = followed.map(({ client, symbol, topic, ledger }) => ({
  client,
  symbol,
  bid: ledger.quote?.bid,
  joins: topic.joins.length,
  recoveries: ledger.recoveries,
  updates: topic.of("update").length,
  problems: ledger.problems,
}));
process.stdout.write(`${JSON.stringify(seen)}\n`, () => process.exit(0));
