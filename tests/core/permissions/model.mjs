// Who may do what, according to docs/security.md, docs/topics.md, docs/licensing.md and docs/edge.md. generate.mjs describes `config` and `who`.
const matches = (pattern, name) => (pattern.endsWith("*") ? name.startsWith(pattern.slice(0, -1)) : name === pattern);
const covers = (patterns, name) => patterns.some((pattern) => matches(pattern, name));
const builtIn = (...kinds) => kinds.map((kind) => ({ pattern: `${kind}:*`, kind }));
const admits = (who, access, isOpenByDefault) => (access ? access === "anyone" : isOpenByDefault) || (access !== "nobody" && !who.isAnonymous);
const entitled = ({ groups }, names) => [names].flat().flatMap((it) => groups[it.toUpperCase()] ?? []).flatMap((it) => [it, `DELAYED.${it}`]);
const licensed = (config, { allow = [], groups }) => [...allow, ...entitled(config, groups ?? []).map((symbol) => `ticker:${symbol}`)];
const allowOf = (config, who) => (config.groups && who.claims ? licensed(config, who.claims) : who.claims?.allow ?? who.allow ?? ["*"]);
const isList = (claim) => claim === undefined || (Array.isArray(claim) && claim.every((pattern) => typeof pattern === "string"));
const isSound = ({ allow, publish, Allow, exp }) => isList(allow) && isList(publish) && !(Allow && !allow) && exp > Date.now() / 1000 && exp < 1e12;
export const isValid = (who) => !who.isWrong && (!who.claims || isSound(who.claims));
export const hasScope = (who, scope) => who.scopes?.includes(scope) ?? false;
export const mayList = (config, who) => !who.isAnonymous || (config.read && (config.edge?.read ?? true));
export const mayConnectDevice = (config, who) => mayList(config, who) || (config.write && (config.edge?.write ?? true));
export const mayPublish = (config, who) => !config.edge && !hasScope(who, "edge") && (config.isPublishOpen || hasScope(who, "publish"));
export const mayOperate = (config, who) => config.isAdminOpen || (isValid(who) && hasScope(who, "admin"));

function rulesOf({ edition, rules, mqtt, coap }) {
  const devices = mqtt || coap ? [{ pattern: "*", kind: "topic", join: "token", write: "token" }] : [];
  if (edition) return [...rules.filter((rule) => rule.pattern !== "*"), ...builtIn("ticker"), ...rules, ...devices];
  return rules.length > 0 ? rules : [...builtIn("ticker", "room"), ...(mqtt ? [] : builtIn("state", "doc")), ...devices];
}

export function kindOf(config, name) {
  const kind = layersOf(config, name).every(({ rule }) => rule) ? layersOf(config, name)[0].rule.kind : undefined;
  const reservesTrades = config.tradeTopics ?? (config.edition || (!config.mqtt && config.rules.length === 0));
  if (/^(trades:|top:active|top:movers:)/.test(name)) return reservesTrades || !kind ? "market" : kind;
  if (name.startsWith("book:")) return (config.reservesBooks ?? config.edition) || !kind ? "market" : kind;
  if (name.startsWith("occupancy:") && kind === "topic" && config.rules.some((rule) => rule.presence)) return undefined;
  return /^(bars|stats|top):/.test(name) ? "market" : name.startsWith("events:") ? "events" : kind;
}

/** Market data. A topic needs a channel rule for its ticker, whereas a single read such as `GET /v1/quotes/X` does not. */
export function mayReadMarket(config, who, name, { isTopic = false } = {}) {
  const [family, symbol] = name.split(/[:@]/);
  const ticker = family !== "top" ? `ticker:${symbol}` : name.endsWith(":delayed") ? "ticker:DELAYED.*" : "ticker:*";
  const isGranted = (topic) => covers(allowOf(config, who), topic) && covers(config.edge?.allow ?? ["*"], topic);
  const hasBook = isGranted(`book:${symbol}`) && admits(who, config.booksJoin, config.read) && admits(who, undefined, config.edge?.read ?? true);
  if (!isGranted(ticker) || (family === "book" && !hasBook)) return false;
  return layersOf(config, ticker).every(({ rule, read }) => (rule ? admits(who, rule.join, read) : !isTopic && mayList(config, who)));
}

/** The core's rule for a name, and that of the edge node, which can only narrow it. */
const layersOf = ({ edge, ...core }, name) => [layer(core, rulesOf(core), name), ...(edge ? [layer(edge, edge.rules, name)] : [])];
const layer = (settings, rules, name) => ({ ...settings, rule: rules.length > 0 ? rules.find((rule) => matches(rule.pattern, name)) : {} });

export function may(config, who, action, name) {
  const kind = kindOf(config, name);
  const [family, owner] = name.split(/[:/]/);
  if (kind === "events") return action === "read" && hasScope(who, owner === "cluster" ? "admin" : "devices");
  if (kind === "market" || kind === "ticker") return action === "read" && mayReadMarket(config, who, name, { isTopic: true });
  const isAtEdge = ({ allow }) => action === "read" && kind !== "doc" && covers(allow.filter((it) => it !== "*" || kind === "state"), name);
  if (!kind || (config.edge && kind !== "topic" && !isAtEdge(config.edge))) return false;
  if (family === "device") return who.name === owner || hasScope(who, "devices");
  const publish = who.scopes && !hasScope(who, "publish") && !mayPublish(config, who) ? [] : who.claims?.publish ?? allowOf(config, who);
  if (family === "user") return who.claims?.sub === owner || (action === "write" && covers(publish.filter((it) => it.startsWith("user:")), name));
  if (action === "write") return covers(publish, name) && layersOf(config, name).every(({ rule, write }) => admits(who, rule.write, write));
  const mayJoin = ({ rule, read }) => admits(who, rule.join, read && rule.kind !== "occupancy") || who.scopes?.length > 0;
  return covers(allowOf(config, who), name) && layersOf(config, name).every(mayJoin);
}
