// Who may do what, according to docs/security.md, docs/topics.md, docs/licensing.md and docs/edge.md. generate.mjs describes `config` and `who`.
const matches = (pattern, name) => (pattern.endsWith("*") ? name.startsWith(pattern.slice(0, -1)) : name === pattern);
const covers = (patterns, name) => patterns.some((pattern) => matches(pattern, name));
const admits = (who, access, isOpenByDefault) => (access ? access === "anyone" : isOpenByDefault) || (access !== "nobody" && !who.isAnonymous);
const VISITOR = { isAnonymous: true };
const hasRole = (claims, { claim, name }) => `${claims?.[claim] ?? ""}`.split(claim === "scope" ? " " : ",").includes(name);
const fromRoles = ({ roles = [] }, { claims }, list) => roles.filter((role) => hasRole(claims, role)).flatMap((role) => role[list] ?? []);
const groupsOf = (config, who) => [who.claims?.groups ?? [], fromRoles(config, who, "entitlements")].flat().map((it) => it.toUpperCase());
const entitled = (config, who) => groupsOf(config, who).flatMap((it) => config.groups?.[it] ?? []).flatMap((it) => [`ticker:${it}`, `ticker:DELAYED.${it}`]);
const hasAllGroups = (config, who) => config.groups && Object.keys(config.groups).every((it) => groupsOf(config, who).includes(it));
const ownAllow = (who) => who.claims?.allow ?? who.allow ?? (who.scopes?.length > 0 ? ["*"] : []);
const allowOf = (config, who) => [...ownAllow(who), ...fromRoles(config, who, "allow"), ...entitled(config, who)];
/** A client needs the rules to admit it, and a grant for everything that is not wholly public. */
const holds = (who, hasGrant, isAdmitted, needs = () => true) => isAdmitted(who) && (who.isAnonymous || hasGrant || (isAdmitted(VISITOR) && needs(VISITOR)));
const isList = (claim) => claim === undefined || (Array.isArray(claim) && claim.every((pattern) => typeof pattern === "string"));
const isSound = ({ allow, publish, Allow, exp }) => isList(allow) && isList(publish) && !(Allow && !allow) && exp > Date.now() / 1000 && exp < 1e12;
export const isValid = (who) => !who.isWrong && (!who.claims || isSound(who.claims));
export const hasScope = (who, scope) => who.scopes?.includes(scope) ?? false;
const isReader = (config, who) => !who.isAnonymous || (config.read && (config.edge?.read ?? true));
const hasPublicTickers = ({ rules }) => rules.some((it) => it.kind === "ticker" && it.join === "anyone");
export const mayList = (config, who) => isReader(config, who) || hasPublicTickers(config);
export const mayConnectDevice = (config, who) => isReader(config, who) || (config.write && (config.edge?.write ?? true));
export const mayPublish = (config, who) => !config.edge && !hasScope(who, "edge") && (config.isPublishOpen || hasScope(who, "publish"));
export const mayOperate = (who) => isValid(who) && hasScope(who, "admin");

function rulesOf({ hasOnlyOwnRules, rules, mqtt, coap }) {
  const devices = mqtt || coap ? [{ pattern: "*", kind: "topic", join: "token", write: "token" }] : [];
  return hasOnlyOwnRules ? rules : [...rules.filter((rule) => rule.pattern !== "*"), { pattern: "ticker:*", kind: "ticker" }, ...rules, ...devices];
}

export function kindOf(config, name) {
  const kind = layersOf(config, name).every(({ rule }) => rule) ? layersOf(config, name)[0].rule.kind : undefined;
  if (name.startsWith("occupancy:") && kind === "topic" && config.rules.some((rule) => rule.presence)) return undefined;
  return /^(trades|book|bars|stats|top):/.test(name) ? "market" : name.startsWith("events:") ? "events" : kind;
}

/** Market data. A topic needs a channel rule for its ticker, whereas a single read such as `GET /v1/quotes/X` does not. */
export function mayReadMarket(config, who, name, { isTopic = false } = {}) {
  const [family, symbol] = name.split(/[:@]/);
  const ticker = family !== "top" ? `ticker:${symbol}` : name.endsWith(":delayed") ? "ticker:DELAYED.*" : "ticker:*";
  const isGranted = (topic) => covers(allowOf(config, who), topic) || (family === "top" && hasAllGroups(config, who));
  const mayRead = (topic, ...rules) => covers(config.edge?.allow ?? ["*"], topic) && holds(who, isGranted(topic), ...rules);
  const toBook = (it) => admits(it, config.booksJoin, config.read) && admits(it, undefined, config.edge?.read ?? true);
  const toTicker = (it) => layersOf(config, ticker).every(({ rule, read }) => (rule ? admits(it, rule.join, read) : !isTopic && isReader(config, it)));
  return mayRead(ticker, toTicker) && (family !== "book" || mayRead(`book:${symbol}`, toBook, toTicker));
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
  const ownPublish = who.scopes && (hasScope(who, "publish") || mayPublish(config, who)) ? ["*"] : who.claims?.publish ?? who.claims?.allow ?? [];
  const publish = isValid(who) ? [...ownPublish, ...fromRoles(config, who, "publish")] : [];
  if (family === "user") return who.claims?.sub === owner || (action === "write" && covers(publish.filter((it) => it.startsWith("user:")), name));
  const toWrite = (it) => layersOf(config, name).every(({ rule, write }) => admits(it, rule.write, write));
  const toJoin = (it) => layersOf(config, name).every(({ rule, read }) => admits(it, rule.join, read && rule.kind !== "occupancy") || it.scopes?.length > 0);
  return action === "write" ? holds(who, covers(publish, name), toWrite, toJoin) : holds(who, covers(allowOf(config, who), name), toJoin);
}
