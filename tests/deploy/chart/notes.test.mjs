// Compares what the chart's notes say about public prices with the access summary of `tickwire config check`.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import test, { after } from "node:test";
import { prepare } from "./container.mjs";
import { CHART, podsOf, render } from "./manifests.mjs";
import { secrets } from "./secrets.mjs";

const folder = mkdtempSync(join(tmpdir(), "tickwire-notes-"));
after(() => rmSync(folder, { recursive: true }));

// `helm template` prints no notes, and `helm install --dry-run` needs a cluster.
const NOTES = '{apiVersion: v1, kind: ConfigMap, metadata: {name: notes}, data: {text: {{ include "tickwire/templates/NOTES.txt" . | toJson }} }}';

function install(values, example = "default") {
  const file = join(folder, "values.yaml");
  writeFileSync(file, JSON.stringify({ ...values, extraObjects: [NOTES] }));
  const objects = render(join(CHART, `ci/${example}-values.yaml`), `--values=${file}`);
  return { objects, notes: objects.find(({ metadata }) => metadata.name === "notes").data.text };
}

/** How many prices are public, and how the notes say that. */
const WORDING = {
  all: /Prices are PUBLIC.* without a token\./,
  most: /Prices are PUBLIC.*, except where/,
  some: /Some prices are PUBLIC/,
  none: /Prices are private/,
  unknown: /Prices may be public/,
};
const verdictsIn = (notes) => Object.keys(WORDING).filter((verdict) => WORDING[verdict].test(notes));

async function verdictOfServer(objects) {
  const [pod] = podsOf(objects);
  const { args, env } = await prepare({ ...pod, address: "10.0.0.1", root: join(folder, "pod") }, objects, secrets);
  const { access } = JSON.parse(execFileSync(process.env.TICKWIRE_BIN, ["config", "check", "--json", ...args.slice(1)], { env }));
  const isPublic = ({ who }) => who.startsWith("anyone");
  const exceptions = access.filter(({ what }) => what.startsWith("read ticker:"));
  if (isPublic(access.find(({ what }) => what === "read prices"))) return exceptions.every(isPublic) ? "all" : "most";
  return exceptions.some(isPublic) ? "some" : "none";
}

async function expectPublic(expected, values, example) {
  const { objects, notes } = install(values, example);
  const found = { notes: verdictsIn(notes), server: await verdictOfServer(objects) };
  assert.deepEqual({ values, ...found }, { values, notes: [expected], server: expected });
  return notes;
}

const anonymous = (read) => ({ auth: { anonymous: { read } } });
const LOCKED = anonymous(false);
const MARKET = { topics: { built_in: ["market"] } };
const ticker = (pattern, join) => ({ pattern, kind: "ticker", join });
const topic = (pattern, join) => ({ pattern, kind: "topic", join });

test("the notes say whether prices are public, for each spelling of auth.anonymous.read", async () => {
  for (const read of [undefined, null, true, 1, "Yes"]) await expectPublic("all", { config: anonymous(read) });
  for (const read of [false, 0, "0", "FALSE", "No", " off "]) await expectPublic("none", { config: anonymous(read) });
});

test("prices are private by default once the nodes check tokens or delay prices", async () => {
  const tokens = { auth: { tokens: { existingSecret: "tickwire-tokens" } } };
  const jwt = { jwks_url: "https://id.invalid/keys", issuer: "https://id.invalid", audience: "quotes" };
  await expectPublic("none", tokens);
  await expectPublic("none", { config: { auth: { jwt } } });
  await expectPublic("none", { extraEnv: [{ name: "TICKWIRE_AUTH__JWT__HS256_SECRET", value: "s".repeat(32) }] });
  await expectPublic("none", { tickLog: { enabled: true }, config: { market: { delay: { "*": "15m" } } } });
  await expectPublic("all", { ...tokens, config: anonymous(true) });
});

test("the notes follow the channel rules", async () => {
  for (const [expected, config] of [
    ["none", { channel: [ticker("ticker:*", "token")] }],
    ["all", { ...LOCKED, channel: [ticker("ticker:*", "Anyone")] }],
    ["all", { channel: [{ pattern: "room:*", kind: "room", join: "token" }] }],
    ["most", { channel: [ticker("ticker:VIP", "token"), ticker("ticker:*")] }],
    ["some", { ...LOCKED, channel: [ticker("ticker:FREE*", "anyone")] }],
    ["some", { channel: [ticker("ticker:FREE"), ticker("ticker:*", "token")] }],
    ["none", { ...LOCKED, channel: [ticker("ticker:*"), ticker("ticker:HIDDEN", "anyone")] }],
    ["all", { channel: [topic("*", "token")] }],
    ["none", { ...LOCKED, channel: [topic("t*", "anyone")] }],
    ["none", { channel: [topic("ticker*", "token")] }],
    ["none", { channel: [ticker("*", "token")] }],
    ["none", { topics: { built_in: [] }, channel: [topic("*", "token")] }],
  ]) {
    await expectPublic(expected, { config: { ...MARKET, ...config } });
  }
});

test("the notes name only the open rules that no earlier rule hides", async () => {
  const channel = [ticker("ticker:EUR*"), ticker("ticker:EURUSD", "anyone"), ticker("ticker:FREE", "anyone")];
  assert.match(await expectPublic("some", { config: { ...LOCKED, ...MARKET, channel } }), /opens ticker:FREE to/);
});

test("the notes let extraEnv override the configuration, and name the variables that they cannot evaluate", async () => {
  const name = "TICKWIRE_AUTH__ANONYMOUS__READ";
  await expectPublic("all", { config: LOCKED, extraEnv: [{ name, value: "true" }] });
  await expectPublic("none", { extraEnv: [{ name: name.toLowerCase(), value: '"off"' }] });
  for (const variable of [
    { name, valueFrom: { configMapKeyRef: { name: "access", key: "read" } } },
    { name, value: "$(IS_PUBLIC)" },
    { name: `${name}_FILE`, value: "/etc/access/read" },
    { name: "TICKWIRE_CHANNEL", value: JSON.stringify([ticker("ticker:*", "anyone")]) },
  ]) {
    const { notes } = install({ config: LOCKED, extraEnv: [variable] });
    assert.deepEqual(verdictsIn(notes), ["unknown"]);
    assert.ok(notes.includes(variable.name), notes);
  }
});

test("the notes of a site leave the decision to the core, unless the site is locked", async () => {
  assert.match(await expectPublic("all", {}, "site"), /PUBLIC if the core cluster allows it/);
  await expectPublic("none", { config: LOCKED }, "site");
});

test("the values for production open only the delayed prices", async () => {
  assert.match(await expectPublic("some", {}, "ha"), /opens ticker:DELAYED\.\* to/);
});

test("the notes report a canary that is not locked", () => {
  const { notes } = install({ config: LOCKED, canary: { replicas: 1, config: anonymous(true) } });
  assert.match(notes, /Prices are private.*\n.*canary.* Prices are PUBLIC/);
});
