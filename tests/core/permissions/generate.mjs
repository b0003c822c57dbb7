// Generates names, configurations and identities from a seed.

/** No rule names this symbol, so it is in the rankings, which omit tickers whose `join` is stricter than that of `ticker:*`. */
export const RANKED = "RANKED";

/** In each family, one name is a prefix of another, so that confusing a name with a pattern changes the outcome. */
export function generateNames(random) {
  const stem = random.word().toUpperCase();
  const symbols = [stem, `${stem}${random.pick("X", ".P", "-1")}`, `${random.word().toUpperCase()}${random.pick("", "/USD")}`, RANKED];
  const word = random.word();
  const topics = [
    ...symbols.flatMap((it) => [`ticker:${it}`, `trades:${it}`, `book:${it}${random.pick("", "@5")}`, `bars:${it}:1m`, `stats:${it}`]),
    ...["room", "state", "doc", "plant"].flatMap((family) => [`${family}:${word}`, `${family}:${word}2`]),
    ...["movers", "movers:day", "active", "active:day"].map((list) => `top:${list}`),
    `occupancy:room:${word}`, "device:ann/heat", "device:meter/heat", "user:ann", "user:bob", "events:cluster", "events:devices",
  ];
  return { symbols, word, topics };
}

const KINDS = { ticker: "ticker", room: "room", state: "state", doc: "doc", occupancy: "occupancy", plant: "topic", "*": "topic" };

function rule(pattern, access = {}) {
  const kind = KINDS[pattern.split(":")[0]];
  return { pattern, kind, ...access, ...(kind === "room" && { broadcast: ["shout"], history: 3, presence: true }) };
}

const EVERY_KIND = ["ticker:*", "room:*", "state:*", "doc:*", "occupancy:*", "*"];

function generateRule(random, pattern) {
  const { kind } = rule(pattern);
  const join = random.pick(undefined, "anyone", "token", kind === "state" ? "nobody" : undefined);
  const write = ["ticker", "occupancy"].includes(kind) ? undefined : random.pick(undefined, "anyone", "token", "nobody");
  return rule(pattern, { join, write });
}

/** Some rules for single names and prefixes, followed by rules for the patterns in `wide`. */
function generateRules(random, { symbols, word }, wide = EVERY_KIND.filter(() => random.flip())) {
  const names = [`ticker:${symbols[0]}`, `ticker:${symbols[2]}`, ...["room", "state", "doc", "plant"].map((family) => `${family}:${word}`)];
  const narrow = random.sample(names, 3).map((name) => name + random.pick("", "*"));
  return [...narrow, ...wide].map((pattern) => generateRule(random, pattern));
}

function generatePatterns(random, { topics, symbols }) {
  const patternFor = (name) => random.pick(name, name, `${name}*`, name.slice(0, -1), `${name.split(":")[0]}:*`);
  const symbol = random.pick(...symbols);
  return [`ticker:${symbol}`, `book:${random.pick(symbol, ...symbols)}`, ...random.sample(topics, 9).map(patternFor)];
}

/**
 * Each scenario fixes the settings that it is about, and `generateConfig` draws the others.
 * The first one alone gives every probe both outcomes, whatever the seed.
 */
export const SCENARIOS = {
  "a locked cluster with TLS and a store": () =>
    ({ isCluster: true, read: false, write: false, isPublishOpen: false, rules: EVERY_KIND.map((it) => rule(it)) }),
  "no rule for tickers": (random) => ({ hasOnlyOwnRules: true, rules: [generateRule(random, "room:*")] }),
  "the built-in rules": (random) => ({ rules: [], mqtt: random.flip(), coap: random.flip() }),
  "generated rules": () => ({}),
  "one locked ticker among public ones": (random, { symbols }) =>
    ({ read: true, rules: [rule(`ticker:${symbols[random.below(3)]}`, { join: "token" }), rule("ticker:*")] }),
  "a public server that a reload locks": (_, { symbols }) => ({
    read: true,
    booksJoin: undefined,
    rules: [rule(`ticker:${symbols[0]}`, { join: "anyone" }), ...EVERY_KIND.map((it) => rule(it))],
    identities: [VISITOR],
    reloaded: { read: false },
  }),
  "open publishing and a key without scopes": () => ({ isPublishOpen: true, write: false, rules: EVERY_KIND.map((it) => rule(it)), identities: [METER] }),
  "generated rules without the built-in ones": (random) => ({ hasOnlyOwnRules: true, mqtt: random.flip() }),
  "tokens, and nothing about visitors": () => ({ read: undefined, write: undefined, booksJoin: undefined, rules: [] }),
  "an edge node": (random, names) => withEdge(random, names, []),
  "an operator at an edge node that may read only one ticker": (_, { symbols }) => ({
    rules: EVERY_KIND.map((it) => rule(it)),
    edge: { allow: [`ticker:${symbols[0]}`], rules: [], read: true, write: false },
    identities: [OPERATOR],
  }),
  "an edge node with narrower rules": (random, names) => withEdge(random, names, generateRules(random, names)),
  "an edge node without a rule for the core's locked tickers": (random, names) => {
    const { rules, edge } = withEdge(random, names, [rule("room:*")]);
    return { read: true, rules: [rule(`ticker:${names.symbols[1]}`, { join: "token" }), ...rules], edge: { ...edge, read: true, allow: ["*"] } };
  },
  "entitlements and delayed symbols": withLicences,
  "entitlements and delayed symbols at an edge node": (random, names) =>
    ({ ...withLicences(random, names), edge: { allow: ["*"], rules: [], read: true, write: false } }),
  "roles, and a reload that narrows them": withRoles,
  "roles at an edge node": (random, names) => ({ ...withRoles(random, names), edge: { allow: ["*"], rules: [], read: true, write: false } }),
};

const VISITOR = { label: "a visitor", isAnonymous: true };

/** A locked server with public copies, as docs/licensing.md describes it. One symbol belongs to no entitlement. */
function withRoles(random, names) {
  const [first, second] = names.symbols;
  const pro = { claim: "roles", name: "pro", entitlements: ["nyse"], allow: ["book:*", ...random.sample(names.topics, 4)], publish: [`room:${names.word}`] };
  const arca = { claim: "scope", name: "read:arca", entitlements: ["NYSE Arca"], allow: ["room:*", "plant:*", "doc:*"] };
  return {
    ...withLicences(random, names),
    read: false,
    groups: { NYSE: [first, RANKED], "NYSE ARCA": [second] },
    roles: [pro, arca],
    identities: [
      VISITOR,
      token("no role", { roles: ["read:arca"], scope: "pro" }),
      token("one role", { roles: random.pick("pro", ["other", "pro"]) }),
      token("every exchange", { roles: ["pro"], scope: "openid read:arca" }),
    ],
    reloaded: { roles: [{ ...pro, entitlements: [] }, { ...arca, allow: ["room:*"] }] },
  };
}

/** Gives each symbol a delayed copy, and adds the copies to `names`. `groups` has the symbols of each entitlement. */
function withLicences(random, names) {
  const [first, second, third] = names.symbols;
  const copies = names.symbols.map((symbol) => `DELAYED.${symbol}`);
  names.topics.push(...names.topics.filter((name) => name.startsWith("top:")).map((name) => `${name}:delayed`));
  names.topics.push(...copies.flatMap((it) => [`ticker:${it}`, `trades:${it}`, `bars:${it}:1m`, `stats:${it}`]));
  names.symbols.push(...copies);
  const tickers = [[copies[1], "token"], ["DELAYED.*", "anyone"], ["*", "token"]].map(([symbols, join]) => rule(`ticker:${symbols}`, { join }));
  return {
    read: true,
    rules: [...tickers, ...EVERY_KIND.slice(1).map((it) => rule(it))],
    groups: { NYSE: [first, RANKED], "NYSE ARCA": [second], CME: [third] },
    identities: [
      VISITOR,
      token("a customer", { allow: ["ticker:DELAYED.*"], groups: ["nyse", "unknown"] }),
      token("only an entitlement", { groups: random.pick("NYSE Arca", ["CME"]) }),
      token("no entitlement and no allow", { groups: random.pick(undefined, null, []) }),
      token("generated lists and entitlements", { allow: generatePatterns(random, names), groups: random.sample(["NYSE", "NYSE Arca", "CME"], 2) }),
    ],
  };
}

function withEdge(random, names, rules) {
  const allow = [...generatePatterns(random, names), ...random.sample(["*", "ticker:*", "book:*", "room:*", "state:*"], 2)];
  // Whether an edge node gets a state that nobody may join depends on its scripts.
  const coreRules = generateRules(random, names, EVERY_KIND).map((it) => (it.join === "nobody" ? { ...it, join: "token" } : it));
  return { rules: coreRules, edge: { allow, rules, read: random.pick(true, true, false), write: random.flip() } };
}

/**
 * `read` and `write` are `auth.anonymous`, and `undefined` leaves a setting out of the file.
 * With `edge`, the clients connect to an edge node that has these settings, and whose key has the list `edge.allow`.
 * `reloaded` has the settings that a reload changes at the end, while subscriptions are open.
 */
export function generateConfig(random, names, scenario) {
  return {
    read: random.pick(undefined, true, true, false),
    write: random.flip(),
    isPublishOpen: random.below(4) === 0,
    booksJoin: random.pick(undefined, "anyone", "token"),
    mqtt: true,
    coap: true,
    rules: generateRules(random, names),
    ...scenario(random, names),
  };
}

const inAnHour = () => Math.floor(Date.now() / 1000) + 3600;

export const token = (label, claims, name = "ann") => ({ label, name, claims: { sub: name, exp: inAnHour(), ...claims } });
const key = (name, scopes) => ({ label: `the key ${name}`, name, scopes });

export const OPERATOR = key("operator", ["publish", "admin", "devices"]);
export const METER = key("meter", []);
export const KEYS = [OPERATOR, METER, ...["publish", "admin", "devices"].map((scope) => key(`only-${scope}`, [scope]))];

/** A token has `claims`, and an API key has `scopes`. With `isWrong`, the server does not know its secret. */
export function generateIdentities(random, names, config) {
  if (config.identities) return config.identities;
  const patterns = () => generatePatterns(random, names);
  const filler = Array.from({ length: random.pick(1_100, 2_400) }, (_, index) => `p${index}`);
  const valid = [
    token("a token without lists", {}),
    token("a token with a misspelt list", { allowed: ["*"] }),
    token("a token for everything", { allow: ["*"] }),
    token("a token with an empty allow", { allow: [], publish: patterns() }),
    token("a token with an empty publish", { allow: ["*"], publish: [] }),
    token("a token with only publish", { publish: [...patterns(), "user:*"] }, "bob"),
    token("a token with over 1,000 patterns", { allow: [...filler, ...patterns()] }),
    ...KEYS,
    ...(config.edge ? [] : [{ ...key("site", ["edge"]), allow: patterns() }, { ...key("reader", []), allow: patterns() }]),
  ];
  const invalid = [
    token('"allow": null', { allow: null }),
    token('"publish": null', { allow: patterns(), publish: null }),
    token('"Allow" instead of "allow"', { Allow: patterns() }),
    token("a claim of the wrong type", { [random.pick("allow", "publish")]: random.pick("*", true, 7, {}, ["*", 7], [null]) }),
    token("exp in milliseconds", { exp: inAnHour() * 1000 }),
    token("an expired token", { exp: 1_000_000_000 }),
    { ...token("a wrong signature", {}), isWrong: true },
    { ...OPERATOR, label: "a wrong key", isWrong: true },
  ];
  return [
    { label: "an anonymous client", isAnonymous: true },
    token("a token for one ticker", { allow: [`ticker:${names.symbols[0]}`], entitlements: ["Label1Marker"] }),
    token("a token with generated lists", { allow: patterns(), publish: random.pick(undefined, patterns()) }),
    ...(config.isCluster ? [...valid, ...invalid] : [...random.sample(valid, 3), ...random.sample(invalid, 1)]),
  ];
}
