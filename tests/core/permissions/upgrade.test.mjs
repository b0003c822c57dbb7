// Runs generated configurations with the last release and with this version, which must not let anybody do more.
import assert from "node:assert/strict";
import { test } from "node:test";
import { PUBLISH_KEY, Server, TOKEN_SECRET, fileWith, freePorts, run, temporaryFolder, tokenOf } from "../../support/js/harness.mjs";
import { TICKWIRE } from "../../support/js/programs.mjs";
import { Random } from "../../support/js/random.mjs";
import { LAST_RELEASE, binaryOf } from "../../support/js/releases.mjs";
import { push } from "../../support/js/scripts.mjs";
import { Attempt, openPhoenix } from "./clients.mjs";
import { assignments } from "./deployment.mjs";

const SEED = process.env.TICKWIRE_SEED ?? "1";
const CONFIGURATIONS = Number(process.env.TICKWIRE_CONFIGURATIONS ?? 40);
const DEVICE_KEY = "the-key-of-a-device-without-scopes";

const CREDENTIALS = {
  "a visitor": undefined,
  "a device": DEVICE_KEY,
  "a publisher": PUBLISH_KEY,
  "a token without allow": tokenOf("ann", { allow: undefined }),
  "a token for one ticker": tokenOf("ann", { allow: ["ticker:EURUSD"] }),
  "a token that only reads": tokenOf("ann", { publish: [] }),
  "a token for all topics": tokenOf("ann"),
};

/** Each thing that a client can get, with the paths that give it, and a text that shows it. */
const DATA = Object.fromEntries([
  ...["EURUSD", "IBM"].flatMap((symbol) => [
    [`the price of ${symbol}`, { paths: [`/v1/quotes/${symbol}`], marker: "71.25" }],
    [`the stream of ${symbol}`, { paths: [`/v1/topics/ticker:${symbol}`], marker: "71.25" }],
    [`the trades of ${symbol}`, { paths: [`/v1/trades/${symbol}`, `/v1/topics/trades:${symbol}`], marker: "71.25" }],
    [`the book of ${symbol}`, { paths: [`/v1/books/${symbol}`, `/v1/topics/book:${symbol}`], marker: "86.5" }],
  ]),
  ...["room:a", "state:a", "plant:a", "user:ann", "device:meter"].map((topic) => [topic, { paths: [`/v1/topics/${topic}`], marker: "" }]),
]);

const RULES = [
  ["ticker:EUR*", "ticker"], ["ticker:*", "ticker"], ["room:*", "room"], ["state:*", "state"], ["game:*", "app"],
  ["book:*", "room"], ["plant:*", "topic"], ["t*", "room"], ["*", "topic"],
];

function generateSettings(random) {
  const rarely = (...values) => (random.below(8) === 0 ? random.pick(...values) : undefined);
  const access = () => random.pick(undefined, "anyone", "token");
  const ruleOf = ([pattern, kind]) => ({ pattern, kind, join: access(), ...(kind === "room" && { write: access(), broadcast: ["shout"] }) });
  const rules = RULES.filter(() => random.below(4) === 0).map(ruleOf);
  return {
    edition: random.pick(undefined, undefined, undefined, 2027) ?? rarely(2026),
    "auth.anonymous.read": random.pick(undefined, true, false),
    "auth.anonymous.write": rarely(true, false),
    "auth.jwt.hs256_secret": random.pick(undefined, TOKEN_SECRET, TOKEN_SECRET),
    "auth.additive": rarely(true, false),
    "trades.topics": rarely(true, false),
    "topics.reserved": rarely(["book"], []),
    "topics.built_in": rarely([], ["market"], ["devices"]),
    "books.join": rarely("anyone", "token"),
    "sessions.limit": rarely(1),
    "mqtt.websocket": random.flip(),
    channel: rules.length > 0 ? rules : rarely([]),
    "auth.key": [{ name: "pricing", secret: PUBLISH_KEY, scopes: ["publish", "admin"] }, { name: "meter", secret: DEVICE_KEY }],
  };
}

/** A room that the rules open to everybody, but whose guard turns visitors away. */
const GUARDED = {
  edition: undefined,
  "auth.anonymous.read": true,
  "auth.anonymous.write": true,
  "auth.jwt.hs256_secret": TOKEN_SECRET,
  "auth.additive": undefined,
  channel: [{ pattern: "room:*", kind: "room", broadcast: ["shout"], logic: "members" }],
};
const MEMBERS = "return { join = function(client) return client.user ~= nil end }";

const fileOf = (settings) => fileWith("tickwire.toml", assignments(settings).join("\n"));

async function problemsOf(program, settings) {
  const { stdout } = await run(program, ["config", "check", "--json", "-c", fileOf(settings)]).catch((failure) => failure);
  return JSON.parse(stdout).problems;
}

/** The change that a refusal asks for. Where it offers two, this is the one that keeps the grants of the last release. */
function remedyOf({ key, message }, settings) {
  if (key === "topics.built_in" && message.includes("set topics.built_in = []")) return { [key]: [] };
  if (key === "sessions.count" && message.includes('"connections"')) return { [key]: "connections" };
  if (key === "channel" && message.includes("Remove the rule")) return { channel: settings.channel.filter(({ pattern }) => pattern !== "book:*") };
  assert.match(message, /(delete it|remove the line).*docs\/upgrades\.md#from-070/, `${key} has no remedy`);
  return { [key]: undefined };
}

async function sendsInRoom(node, credential) {
  const attempt = new Attempt(node, credential);
  const send = async () => {
    const socket = await openPhoenix(attempt);
    await socket.join("room:a");
    await socket.push("room:a", "shout", {});
  };
  return send().then(() => true, () => false).finally(() => attempt.close());
}

/** Starts a node, and returns a line for each thing that each credential gets. Whoever has one can also leave it out. */
async function grantsOf(path, settings) {
  const [http, grpc, admin] = await freePorts(3);
  const listen = Object.fromEntries(Object.entries({ http, grpc, admin }).map(([name, port]) => [name, `127.0.0.1:${port}`]));
  const config = fileOf({ ...settings, listen, "store.kind": "none" });
  const node = Object.assign(new Server(), { http, admin, config, folder: temporaryFolder(), program: { path } });
  await node.up();
  try {
    if (settings.channel?.some((rule) => rule.logic)) await push(node, "members", MEMBERS);
    for (const symbol of ["EURUSD", "IBM"]) {
      await node.publish({ symbol, last: "71.25", last_size: "1", trade: true }, { symbol, book: "snapshot", bids: [["86.5", "1"]], asks: [] });
    }
    const gets = async (credential, target, marker) => {
      const response = await fetch(node.url(target), { headers: credential ? { authorization: `Bearer ${credential}` } : {} });
      return (await response.text()).includes(marker) && response.ok;
    };
    const lines = Object.entries(CREDENTIALS).flatMap(([who, credential]) => Object.entries(DATA).map(async ([what, { paths, marker }]) => {
      const tries = await Promise.all(paths.flatMap((target) => [credential, undefined].map((it) => gets(it, target, marker))));
      return tries.includes(true) ? [`${who} gets ${what}`] : [];
    }));
    const writers = Object.entries(CREDENTIALS).map(async ([who, credential]) => {
      const tries = await Promise.all([credential, undefined].map((it) => sendsInRoom(node, it)));
      return tries.includes(true) ? [`${who} sends in room:a`] : [];
    });
    return (await Promise.all([...lines, ...writers])).flat();
  } finally {
    await node.stop();
  }
}

test("no configuration of the last release grants more, and each refusal has a remedy that both versions accept", async (t) => {
  const released = binaryOf(LAST_RELEASE);
  const counts = { unchanged: 0, remedied: 0, grants: 0 };
  for (let index = 0; index < CONFIGURATIONS; index++) {
    const original = { ...generateSettings(new Random(`${SEED} ${index}`)), ...(index % 20 === 0 && GUARDED) };
    const story = `TICKWIRE_SEED=${SEED}\n${assignments(original).join("\n")}`;

    // A remedy can bring the next refusal, as removing the edition does.
    let settings = original;
    for (let round = 0; round < 4; round++) {
      for (const problem of await problemsOf(TICKWIRE, settings)) settings = { ...settings, ...remedyOf(problem, settings) };
    }
    assert.deepEqual([await problemsOf(TICKWIRE, settings), await problemsOf(released, settings)], [[], []], story);

    const [before, after] = await Promise.all([grantsOf(released, settings), grantsOf(TICKWIRE, settings)]);
    assert.deepEqual(after.filter((line) => !before.includes(line)), [], story);
    counts[settings === original ? "unchanged" : "remedied"] += 1;
    counts.grants += after.length;
  }
  t.diagnostic(JSON.stringify(counts));
  assert.ok(Object.values(counts).every((count) => count > 0), JSON.stringify(counts));
});
