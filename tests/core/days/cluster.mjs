// Three nodes with tokens and a store, their watchlists, and the faults through which a day must last.
import { existsSync } from "node:fs";
import { resolve } from "node:path";
import { isDeepStrictEqual } from "node:util";
import { formCluster, restartAll, same, startNodes, tokenOf } from "../../support/js/harness.mjs";
import { KEY } from "../shares/market.mjs";
import { watch } from "../watchlists/table.mjs";

const DATA = process.env.TICKWIRE_DATA;
export const MARKETS = DATA && resolve(DATA, "../markets");
/** The options of a test that reads recordings. */
export const RECORDED = {
  skip:
    !(DATA && existsSync(MARKETS)) &&
    !process.env.TICKWIRE_REQUIRE_DATA &&
    "needs TICKWIRE_DATA, with the folder markets beside it",
};

/** The settings of a node. `market` has further keys of `[market]`, and can go on with other tables. */
export const settings =
  (market = "") =>
  (data) => `
[auth.anonymous]
read = false
[store]
kind = "embedded"
path = "${data}/state"
[market]
stale_after = "10m"
${market.replaceAll("DATA", data)}`;

export const startCluster = (t, market) => startNodes(t, 3, settings(market));

/** A watchlist of a user with a token. */
export function list(t, node, symbols, fields, claims) {
  return watch(t, node, { symbols, fields, max_rate: "20ms" }, { params: { token: tokenOf("ann", claims) } });
}

/** Waits until a new watchlist at each node has these values. `expected` has some fields of some symbols. */
export async function shows(t, nodes, expected, claims) {
  const fields = [...new Set(Object.values(expected).flatMap(Object.keys))];
  const pick = (row, like) => Object.fromEntries(Object.keys(like).map((field) => [field, row?.[field]]));
  await Promise.all(
    nodes.map((node) => {
      const { rows } = list(t, node, Object.keys(expected), fields, claims);
      // The difference of thousands of rows takes so long to print that the socket would not be read.
      const firstWrong = (table) => {
        const compared = Object.entries(expected).map(([symbol, like]) => ({
          symbol,
          like,
          row: pick(table[symbol], like),
        }));
        return compared.filter(({ like, row }) => !isDeepStrictEqual(row, like)).slice(0, 1);
      };
      return same(`the rows at ${node.name}`, () => firstWrong(rows()), [], [node]);
    }),
  );
}

/** The answer to records, or to a table, whatever its status. */
export async function post(node, body) {
  const type = typeof body === "string" ? "text/csv" : "application/json";
  const request = {
    method: "POST",
    headers: { ...KEY, "content-type": type },
    body: typeof body === "string" ? body : JSON.stringify(body),
  };
  return (await fetch(node.url("/v1/quotes"), request)).json();
}

async function replace(nodes, node, signal) {
  await node.down(signal);
  await formCluster(nodes.filter((other) => other !== node));
  await node.up();
  await formCluster(nodes);
}

export const FAULTS = {
  "a drain": (nodes) => replace(nodes, nodes[1], "SIGTERM"),
  "a crash": (nodes) => replace(nodes, nodes[2], "SIGKILL"),
  "a full restart": (nodes) => restartAll(nodes),
};
