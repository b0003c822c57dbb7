// Three nodes with tokens and each kind of store, and exact arithmetic on the texts of prices.
import { certificate } from "../../support/js/certificate.mjs";
import { fileWith, startNodes } from "../../support/js/harness.mjs";
import { startPostgres } from "../../support/js/postgres.mjs";
import { launchValkey } from "../../support/js/valkey.mjs";

/** Each starts its database, and returns a function from a node's data directory to the table `[store]`. */
export const STORES = {
  "the embedded store": () => embedded,
  async PostgreSQL(t) {
    const { url } = await startPostgres(t);
    return () => `[store]\nkind = "postgres"\nurl = "${url}"\n`;
  },
  async Redis(t) {
    const valkey = await launchValkey();
    t.after(() => valkey.kill());
    return () => `[store]\nkind = "redis"\nurl = "${valkey.url}"\n`;
  },
};

export const embedded = (data) => `[store]\nkind = "embedded"\npath = "${data}/state"\n`;

/** `more` continues the table `[market]`. In it, DATA stands for the node's directory. */
export const settings = (signed, more = "", store = embedded) => (data) => `${store(data)}
[market]
stale_after = "1h"
${signed ? `signed = ${JSON.stringify(signed)}` : ""}
${more.replaceAll("DATA", data)}`;

/** The links between its nodes use mutual TLS. */
export function startCluster(t, signed, more, store, options) {
  const [cert, key, ca] = Object.entries(certificate("127.0.0.1")).map(([name, text]) => fileWith(name, text));
  const tls = `[cluster.tls]\ncert = "${cert}"\nkey = "${key}"\nca = "${ca}"\n`;
  return startNodes(t, 3, (data) => tls + settings(signed, more, store)(data), options);
}

/** A price minus a whole number, with the same decimal places. */
export function lowered(price, amount) {
  const places = price.split(".")[1]?.length ?? 0;
  const units = BigInt(price.replace(".", "")) - BigInt(amount) * 10n ** BigInt(places);
  const digits = String(units < 0n ? -units : units).padStart(places + 1, "0");
  const point = digits.length - places;
  return `${units < 0n ? "-" : ""}${digits.slice(0, point)}${places > 0 ? "." : ""}${digits.slice(point)}`;
}
