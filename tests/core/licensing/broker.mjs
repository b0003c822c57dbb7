// A broker's set-up, as docs/licensing.md describes it.
import { channel, fileWith, tokenOf } from "../../support/js/harness.mjs";
import { Attempt, request } from "../permissions/clients.mjs";

export const INSTRUMENTS = "symbol,name,exchange,entitlement,feed_delay\nAAPL,Apple,NASDAQ,,\nIBM,IBM Corp.,NYSE,,\nSAP,SAP SE,XETRA,EUROPE; GERMANY,15 min\n";
export const RULES = channel("ticker:DELAYED.*", "ticker", 'join = "anyone"') + channel("ticker:*", "ticker", 'join = "token"');
export const ENTITLEMENTS = { set: { "auth.jwt.entitlements_claim": "entitlements" } };

/** The settings of a node with the folder `data`. Further lines belong to `[market]`. */
export const brokerSettings = (data, delay, instruments = fileWith("instruments.csv", INSTRUMENTS)) => `${RULES}
[store]
kind = "embedded"
path = "${data}/store"
[tick_log]
path = "${data}/ticks"
[market]
instruments = "${instruments}"
delay = { "*" = "${delay}", "BTC*" = "off" }
`;

export const customer = (...entitlements) => tokenOf("ann", { allow: ["ticker:DELAYED.*"], entitlements });

/** The JSON of a response. A refusal is thrown with its code. */
export async function call(node, secret, path, { method = "GET", ...options } = {}) {
  return JSON.parse((await request(new Attempt(node, secret), method, path, options)).text);
}

/** An `Attempt` whose connections end with the test. */
export function visit(t, node, secret) {
  const attempt = new Attempt(node, secret);
  t.after(() => attempt.close());
  return attempt;
}
