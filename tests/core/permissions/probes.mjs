// Every way to read, write or administer, with the question to the model that decides it.
//
// The functions of a probe take a case: `{ world, config, who, name, kind }`, and `text`, which is unique, for a write.
//
// route           the route that it covers, as routes.mjs spells it
// variant         tells several probes of a route apart
// names           the names to draw from; with `triesAllNames`, each of them is tried
// applies         whether the protocol can express the case at all
// allowed         the model's verdict for valid credentials
// run             takes an `Attempt` and the case, and throws a `Refusal` if the server refuses
// marker          what an allowed read must receive. With `isLive` it may come later, and otherwise the read is repeated
// isWrite         `text` must reach the witnesses if, and only if, the write is allowed
// isList          the response must not even name a forbidden symbol. `admitted` says whether the request as a whole succeeds
// isWildcard      the server may either refuse the filter or leave a forbidden name out
// passes          error codes that show that the request has passed the permission check
// refusals        codes that count as a refusal besides the usual ones
// ignoresInvalid  invalid credentials get no code of their own, and are treated like credentials without permissions
// isLast          an allowed request would disturb other probes, so it is sent only at the end
import {
  Refusal, callGrpc, openHocuspocus, openMqtt, openPhoenix, openYPhoenix, openYWebsocket, overLongPolling, overWebSocket, request, requestCoap, yjsInsertion,
} from "./clients.mjs";
import { secretOf } from "./deployment.mjs";
import { RANKED, token } from "./generate.mjs";
import { hasScope, kindOf, may, mayConnectDevice, mayList, mayOperate, mayPublish, mayReadMarket } from "./model.mjs";
import { SCRATCH, copyOf, levelsOf, restOf } from "./world.mjs";

const topics = (pattern = /./) => ({ topics }) => topics.filter((name) => pattern.test(name));
const symbols = (family) => (world) => (family === "book" ? world.originals : world.symbols).map((symbol) => `${family}:${symbol}`);
/** Few of the topics that are read-only by nature, so that most refused writes are refused for lack of a permission. */
const writeTargets = topics(new RegExp(`^(room|state|plant|device|user):|^(ticker|trades):${RANKED}`));
const always = () => true;
const mayRead = ({ config, who, name }) => may(config, who, "read", name);
const mayWrite = ({ config, who, name }) => may(config, who, "write", name);
const mayJoinAndWrite = (it) => mayRead(it) && mayWrite(it);
const mayFetch = ({ config, who, name }) => mayReadMarket(config, who, name);
const isPublisher = ({ config, who }) => mayPublish(config, who);
const scope = (name) => ({ who }) => hasScope(who, name);
const ofKind = (kinds, allowed) => (it) => kinds.includes(it.kind) && allowed(it);
const inCore = (allowed) => (it) => !it.config.edge && allowed(it);
const price = ({ world, name }) => world.priceOf(name);
const label = ({ world, name }) => world.labelOf(restOf(name));
const firstValue = ({ world, name }) => world.markerOf(name, { isFirstValue: true });

const SUBSCRIPTION = {
  names: topics(),
  applies: ({ kind }) => kind !== "doc",
  allowed: mayRead,
  marker: ({ world, name }) => world.markerOf(name),
  isLive: true,
};
const TICKER = { names: symbols("ticker"), allowed: mayFetch, marker: price };
const mayReadOrCopy = (it) => mayRead(it) || (it.world.topics.includes(copyOf(it.name)) && mayRead({ ...it, name: copyOf(it.name) }));
const ROW = { ...SUBSCRIPTION, names: symbols("ticker"), allowed: ofKind(["ticker"], mayReadOrCopy), marker: price };
const LIST = { ...TICKER, isList: true, admitted: ({ config, who }) => mayList(config, who), allowed: (it) => LIST.admitted(it) && mayFetch(it) };
const PUBLICATION = { allowed: isPublisher, isWrite: true };
const STATE_CHANGE = { names: topics(/^state:/), allowed: ofKind(["state"], isPublisher), isWrite: true };
const DEVICE_LIST = { allowed: scope("devices"), marker: ({ world }) => (world.hasDevice ? "meter" : "") };
const COMMAND = { applies: ({ world }) => world.hasDevice, allowed: scope("devices"), isWrite: true };

/** `line` is a method and a path, whose variable parts are in braces. `TOPIC` stands for the name, and `NAME` for its part after the colon. */
function http(line, { body, type, isStream, isAdmin, headers, ...probe }) {
  const [method, target] = line.split(" ");
  const run = async (attempt, it) => {
    const path = target.replace(/[{}]/g, "").replace(/TOPIC|NAME/, (word) => encodeURIComponent(word === "TOPIC" ? it.name : restOf(it.name)));
    const { text } = await request(attempt, method, path, { body: body?.(it), headers: headers?.(attempt), type, isStream, isAdmin });
    // UDF reports a refused quote inside a successful response.
    const code = path.startsWith("/udf") && JSON.parse(text).d?.[0].code;
    if (code) throw new Refusal(code);
  };
  return { route: `${isAdmin ? "admin" : "public"} ${method} ${target.split("?")[0].replace(/{.*?}/g, "{}")}`, variant: target, run, ...probe };
}

async function readPages(attempt) {
  let next;
  do {
    const page = await request(attempt, "GET", `/v1/quotes?limit=1${next ? `&after=${encodeURIComponent(next)}` : ""}`);
    next = JSON.parse(page.text).next;
  } while (next);
}

const readJsonStatus = (received) => received.match(/whole.*?"(\w+)\\?"]]/)?.[1];

/** In a whole `WatchRow`, the status is the first field with the number 3 after the symbol. */
function readProtobufStatus(received, symbol) {
  const start = received.indexOf(`\x12${String.fromCharCode(symbol.length)}${symbol}`);
  return start < 0 ? undefined : received.slice(start).split("\x1a").map((field) => field.match(/^.([a-z_]{2,})/s)).find(Boolean)?.[1];
}

const openWatch = (attempt, symbol, fields) =>
  callGrpc(attempt, "/tickwire.v1.WatchlistService/Watch", { 1: symbol, 3: fields }, { isStream: true });

/** A watchlist reports a refusal in the status of its row. `open` gets the symbol and the fields. */
const watchlist = (open, readStatus = readJsonStatus) => async (attempt, { name }) => {
  await open(attempt, restOf(name), ["bid", "last", "close", "delay"]);
  const status = await attempt.until("a whole row", () => readStatus(attempt.received, restOf(name)));
  if (!["ok", "stale"].includes(status)) throw new Refusal(status);
};

const HTTP = [
  http("GET /v1/quotes", LIST),
  http("GET /v1/quotes", { ...LIST, variant: "in pages", run: readPages }),
  http("GET /v1/quotes?symbols=NAME", { ...TICKER, allowed: LIST.allowed }),
  http("GET /v1/quotes/{NAME}", TICKER),
  http("GET /v1/quotes/{NAME}", {
    ...TICKER,
    variant: "with x-api-key",
    applies: ({ who }) => !who.claims,
    headers: ({ secret }) => secret && { "x-api-key": secret },
  }),
  http("GET /v1/symbols?query=NAME", LIST),
  http("GET /v1/symbols?query=inc", { ...LIST, marker: label }),
  http("GET /v1/chains/{ROOT}", { ...LIST, marker: label }),
  ...["", "?format=csv", "?adjusted=true&price=trade"].map((query) => http(`GET /v1/bars/{NAME}${query}`, TICKER)),
  ...["", "?format=csv"].map((query) => http(`GET /v1/trades/{NAME}${query}`, TICKER)),
  http("GET /v1/books/{NAME}", {
    names: symbols("book"),
    // An edge node gets books only as topics.
    allowed: ({ config, who, name }) => mayReadMarket(config, who, name, { isTopic: Boolean(config.edge) }),
    marker: price,
  }),
  ...[(route) => `GET /udf/${route}`, (route) => `GET /udf/adjusted/{${route}}`].flatMap((udf) => [
    http(udf("config"), { ...LIST, marker: label, admitted: always, ignoresInvalid: true }),
    http(`${udf("search")}?query=inc`, { ...LIST, marker: label }),
    http(`${udf("symbols")}?symbol=NAME`, { ...TICKER, marker: label }),
    http(`${udf("history")}?symbol=NAME&resolution=1&to=4000000000&countback=5`, TICKER),
    http(`${udf("quotes")}?symbols=NAME`, TICKER),
  ]),
  http("GET /v1/stream?topics=TOPIC", { ...SUBSCRIPTION, isStream: true }),
  http("GET /v1/watchlist", {
    ...ROW,
    run: watchlist((attempt, symbols, fields) => request(attempt, "GET", `/v1/watchlist?${new URLSearchParams({ symbols, fields })}`, { isStream: true })),
  }),
  http("GET /v1/topics/{TOPIC}", { ...SUBSCRIPTION, marker: firstValue, isLive: false, triesAllNames: true }),
  http("GET /v1/state/{NAME}", { names: topics(/^state:/), allowed: ofKind(["state"], mayRead), marker: firstValue }),
  http("GET /v1/presence/{TOPIC}", {
    names: topics(/^room:/),
    applies: ({ config }) => config.rules.length > 0,
    allowed: inCore(ofKind(["room"], mayRead)),
    marker: () => "phx_ref",
    refusals: ["no_presence"],
  }),
  http("POST /v1/quotes", { ...PUBLICATION, body: ({ text }) => ({ symbol: SCRATCH, last: "1", trade: text }) }),
  http("POST /v1/topics/{TOPIC/broadcast}", {
    ...PUBLICATION,
    names: topics(/^(room|plant):/),
    allowed: ofKind(["room"], isPublisher),
    body: ({ text }) => ({ event: "shout", payload: { text } }),
    refusals: ["not_a_room"],
  }),
  http("PATCH /v1/state/{NAME}", { ...STATE_CHANGE, body: ({ text }) => ({ put: { [text]: 1 } }) }),
  http("GET /v1/devices", DEVICE_LIST),
  http("POST /v1/devices/{meter}/commands", { ...COMMAND, body: ({ text }) => ({ text }) }),
  http("POST /v1/bars/{IMPORTED}?interval=1d", {
    allowed: inCore(scope("admin")),
    type: "text/csv",
    body: () => "date,open,high,low,close\n2024-01-02,1,1,1,1\n",
    passes: ["import_refused"],
  }),
  http("GET /v1/fields", { allowed: (it) => isPublisher(it) || inCore(scope("admin"))(it) }),
  http("GET /v1/calendar/{IMPORTED}", { allowed: scope("admin") }),
  http("DELETE /v1/quotes/{ABSENT}", { allowed: inCore(scope("admin")), passes: ["unknown_symbol"] }),
  http(`POST /v1/cache/{${SCRATCH}/refresh}`, { allowed: inCore(scope("admin")) }),
  http("POST /v1/disconnect", { allowed: scope("admin"), body: () => ({ user: "absent" }) }),
];

/** An operator sees all data. */
const operate = (line, probe) => http(line, { isAdmin: true, isOperator: true, allowed: ({ who }) => mayOperate(who), ...probe });
const administer = (line, ...passes) => http(line, { isAdmin: true, allowed: scope("admin"), passes: [...passes, "logic_unsupported", "not_at_edge"] });

const ADMIN = [
  ...["/cluster", "/retire", "/debug/memory", "/debug/tasks", "/logic", "/observe/{sockets}", "/observe/{events}"].map((path) => operate(`GET ${path}`)),
  ...["/store", "/store/export"].map((path) => operate(`GET ${path}`, { passes: ["no_store"] })),
  operate("GET /observe/messages?topic=events:cluster", { isStream: true }),
  operate("DELETE /observe/sockets/{absent}/{1}", { passes: ["no_such_socket"] }),
  operate("DELETE /store/nodes/{absent}", { passes: ["node_not_missing", "no_store"] }),
  operate("POST /rewind", { body: () => ({ kind: "sink", name: "absent", to: "oldest" }) }),
  operate("POST /retire", { isLast: true, passes: ["cannot_retire"] }),
  operate("POST /drain", { isLast: true }),
  administer("POST /calls/{absent}"),
  administer("POST /logic/{absent}", "invalid_script"),
  ...["DELETE /logic/{absent}", "POST /logic/{absent}/use?version=00000000", "POST /logic/{absent}/back"].map((line) => administer(line, "no_such_script")),
];

function grpc(method, fields, probe) {
  return {
    route: `grpc ${method.split("/")[1]}`,
    run: (attempt, it) => callGrpc(attempt, `/tickwire.${method}`, fields(it), { isStream: probe.isLive }),
    ...probe,
  };
}

const GRPC = [
  grpc("v1.MarketService/Subscribe", ({ name }) => ({ 1: name }), SUBSCRIPTION),
  grpc("v1.MarketService/GetQuote", ({ name }) => ({ 1: restOf(name) }), TICKER),
  { ...ROW, route: "grpc Watch", run: watchlist(openWatch, readProtobufStatus) },
  ...["Publish", "PublishAcked"].map((method) => grpc(`v1.MarketService/${method}`, ({ text }) => ({ 1: { 1: SCRATCH, 6: "1", 12: text } }), PUBLICATION)),
  grpc("v1.StateService/ChangeState", ({ name, text }) => ({ 1: name, 2: { 1: text, 2: "1" } }), STATE_CHANGE),
  grpc("v1.DeviceService/ListDevices", () => ({}), DEVICE_LIST),
  grpc("v1.DeviceService/SendCommand", ({ text }) => ({ 1: "meter", 2: text }), COMMAND),
  grpc("mesh.v1.Edge/Uplink", () => ({ 1: { 1: "probe" } }), { allowed: scope("edge"), passes: ["site_closed"] }),
];

const PUSH = {
  names: writeTargets,
  applies: SUBSCRIPTION.applies,
  allowed: ofKind(["room", "state", "topic"], mayJoinAndWrite),
  isWrite: true,
  refusals: ["unhandled event"],
};

async function join(attempt, name, transport) {
  const socket = await openPhoenix(attempt, transport);
  await socket.join(name);
  return socket;
}

function push(socket, { name, kind, text }) {
  return socket.push(name, { room: "shout", state: "change" }[kind] ?? "message", { put: { [text]: 1 } });
}

const unlimited = ({ who }) => token("the first token", { allow: ["*"] }, who.name);
const canRenew = (it) => it.who.claims && ["ticker", "room", "state", "topic"].includes(it.kind) && mayRead({ ...it, who: unlimited(it) });

/** Joins with an unlimited token of the same user, and then switches to the token of the case. */
async function joinAndRenew(attempt, it) {
  const { secret } = attempt;
  attempt.secret = secretOf(it.config, unlimited(it));
  const socket = await join(attempt, it.name);
  try {
    await socket.push(it.name, "access_token", { access_token: secret });
    await socket.push("phoenix", "heartbeat", {});
  } catch (error) {
    // The first token stays in force, so later messages are no leak.
    attempt.record = () => {};
    throw error;
  } finally {
    attempt.received = "";
  }
  if (!mayRead(it)) await attempt.until("phx_close", () => socket.messages.some((message) => message[3] === "phx_close"));
  return socket;
}

const PHOENIX = [
  ...Object.entries({ "mount ws": overWebSocket, "mount longpoll": overLongPolling }).flatMap(([route, transport]) => [
    { ...SUBSCRIPTION, route, variant: "join", run: (attempt, { name }) => join(attempt, name, transport) },
    {
      ...ROW,
      route,
      variant: "watchlist",
      run: watchlist(async (attempt, symbol, fields) => (await openPhoenix(attempt, transport)).push("$watchlist:1", "phx_join", { symbols: [symbol], fields })),
    },
    { ...PUSH, route, variant: "push", run: async (attempt, it) => push(await join(attempt, it.name, transport), it) },
  ]),
  {
    ...SUBSCRIPTION,
    route: "mount ws",
    variant: "join with a new token",
    applies: canRenew,
    run: async (attempt, it) => (await joinAndRenew(attempt, it)).join(it.name),
  },
  { ...PUSH, route: "mount ws", variant: "push with a new token", applies: canRenew, run: async (attempt, it) => push(await joinAndRenew(attempt, it), it) },
  {
    ...PUSH,
    route: "mount ws",
    variant: "message to another user",
    names: topics(/^user:/),
    applies: (it) => mayRead({ ...it, name: `user:${it.who.name}` }),
    allowed: mayWrite,
    run: async (attempt, { who, name, text }) => {
      const own = `user:${who.name}`;
      await (await join(attempt, own)).push(own, "send", { to: restOf(name), payload: text });
    },
  },
];

const YJS = Object.entries({ "y-websocket": openYWebsocket, Hocuspocus: openHocuspocus, "y-phoenix-channel": openYPhoenix }).flatMap(([library, open]) => {
  const common = {
    route: open === openYPhoenix ? "mount ws" : "endpoint DocSockets",
    names: topics(/^doc:/),
    applies: ({ kind }) => open !== openYPhoenix || kind !== "topic",
    ignoresInvalid: open === openHocuspocus,
  };
  const edit = async (attempt, { world, name, text }) => {
    (await open(attempt, name))(yjsInsertion(text));
    await attempt.until("the edit or its refusal", () => world.isWitnessed(text));
  };
  return [
    { ...SUBSCRIPTION, ...common, variant: `${library} reads`, allowed: ofKind(["doc"], mayRead), run: (attempt, { name }) => open(attempt, name) },
    { ...common, variant: `${library} edits`, allowed: ofKind(["doc"], mayJoinAndWrite), isWrite: true, refusals: ["read_only"], run: edit },
  ];
});

/**
 * The same probe with the option `allow_delayed`. It must get the original if the client may read that, and otherwise the copy.
 * The two have the same prices here, so the name or the label in the response tells them apart.
 */
function withOption(probe) {
  // A catch-all rule can take either name for messages.
  const isMarketData = ({ world, config }, name) => world.topics.includes(name) && ["ticker", "market"].includes(kindOf(config, name));
  const mayReadCopy = (it) => isMarketData(it, it.name) && isMarketData(it, copyOf(it.name)) && probe.allowed({ ...it, name: copyOf(it.name) });
  const versionOf = (it) => (probe.allowed(it) ? "original" : mayReadCopy(it) && "copy");
  return {
    ...probe,
    variant: `${probe.variant ?? "a read"} with the option`,
    names: (world) => probe.names(world).filter((name) => /^(ticker|trades|book|bars|stats|top):(?!DELAYED)/.test(name) && !name.endsWith(":delayed")),
    applies: ({ config }) => config.groups,
    allowed: (it) => Boolean(versionOf(it)),
    versionOf,
  };
}

const joinBest = (transport) => async (attempt, { name }) => {
  const socket = await openPhoenix(attempt, transport);
  await socket.join(name, { allow_delayed: true });
  attempt.strayTopics = () => socket.messages.map((message) => message[2]).filter((topic) => topic !== name);
};

/** The scenario that tries all other probes has no delays, so these are listed apart. */
export const WITH_OPTION = [
  ...["/v1/quotes/{NAME}?", "/v1/quotes?symbols=NAME&", "/v1/bars/{NAME}?format=csv&", "/v1/trades/{NAME}?", "/udf/quotes?symbols=NAME&"]
    .map((path) => http(`GET ${path}allow_delayed=true`, TICKER)),
  http("GET /udf/allow_delayed/{symbols}?symbol=NAME", { ...TICKER, marker: label }),
  http("GET /udf/allow_delayed/{adjusted/history}?symbol=NAME&resolution=1&to=4000000000&countback=5", TICKER),
  http("GET /v1/topics/{TOPIC}?allow_delayed=true", { ...SUBSCRIPTION, marker: firstValue, isLive: false }),
  http("GET /v1/stream?topics=TOPIC&allow_delayed=true", { ...SUBSCRIPTION, isStream: true }),
  grpc("v1.MarketService/Subscribe", ({ name }) => ({ 1: name, 3: true }), SUBSCRIPTION),
  grpc("v1.MarketService/GetQuote", ({ name }) => ({ 1: restOf(name), 2: true }), TICKER),
  { ...SUBSCRIPTION, route: "mount ws", run: joinBest(overWebSocket) },
  { ...SUBSCRIPTION, route: "mount longpoll", run: joinBest(overLongPolling) },
].map(withOption);

const MARKET = /^(trades|book|bars|stats|top):/;

/** A `$` name of market data always means the data, even if a catch-all rule owns the plain name. */
function mayReadDollarName(it) {
  const { config, who, name, kind } = it;
  if (!MARKET.test(name)) return kind !== "topic" && mayRead(it);
  const hasTicker = name.startsWith("top:") || kindOf(config, `ticker:${name.split(/[:@]/)[1]}`) === "ticker";
  return hasTicker && mayReadMarket(config, who, name, { isTopic: true });
}

/** With a catch-all rule, devices use the plain names of the server's topics for messages of their own, which have no marker. */
const isPlain = ({ name, kind }) => kind !== "market" && !/^(events|occupancy):/.test(name);
const PLAIN_NAME = { ...SUBSCRIPTION, applies: isPlain, allowed: ofKind(["ticker", "room", "topic"], mayRead) };
const DOLLAR_NAME = {
  ...SUBSCRIPTION,
  names: topics(/^(trades|book|bars|stats|top|state|occupancy|events):/),
  applies: ({ name, kind }) => MARKET.test(name) || kind !== "topic",
  allowed: mayReadDollarName,
  marker: (it) => (MARKET.test(it.name) ? price(it) : SUBSCRIPTION.marker(it)),
};
const wildcard = (...kinds) => ({ ...PLAIN_NAME, isWildcard: true, allowed: ofKind(kinds, mayRead) });
const MESSAGE = { names: writeTargets, applies: isPlain, allowed: ofKind(["room", "topic"], mayWrite), isWrite: true };

function forDevices(route, isUsable) {
  return (probe) => ({
    route,
    ...probe,
    applies: (it) => isUsable(it) && probe.applies(it),
    allowed: (it) => mayConnectDevice(it.config, it.who) && probe.allowed(it),
  });
}

const subscribe = (filterOf, options) => async (attempt, it) => (await openMqtt(attempt, options)).subscribe(filterOf(levelsOf(it.name), it));
const publish = (options) => async (attempt, { name, text }) => (await openMqtt(attempt, options)).publish(levelsOf(name), { text });

async function leaveWill(attempt, { name, text }) {
  (await openMqtt(attempt, { will: { topic: levelsOf(name), payload: JSON.stringify({ text }), qos: 1 } })).vanish();
}

const MQTT = [
  { ...PLAIN_NAME, variant: "subscribe", run: subscribe((topic) => topic) },
  { ...PLAIN_NAME, variant: "subscribe with 3.1.1", run: subscribe((topic) => topic, { protocolVersion: 4 }) },
  { ...DOLLAR_NAME, variant: "subscribe to a $ name", run: subscribe((topic) => `$${topic}`) },
  {
    ...PLAIN_NAME,
    variant: "shared subscription",
    applies: ({ name, kind }) => kind === "topic" && !name.startsWith("ticker:"),
    run: subscribe((topic, { text }) => `$share/${text}/${topic}`),
  },
  { ...wildcard("ticker", "topic"), variant: "subscribe to #", run: subscribe(() => "#") },
  { ...wildcard("ticker", "topic"), variant: "subscribe with +", run: subscribe((topic) => topic.replace(/^\w+/, "+")) },
  { ...MESSAGE, variant: "publish", run: publish() },
  { ...MESSAGE, variant: "will", names: topics(/^(?!user:)/), applies: ({ kind }) => kind === "topic", run: leaveWill },
  { ...PLAIN_NAME, route: "endpoint Gateway", variant: "subscribe", run: subscribe((topic) => topic, { isWebSocket: true }) },
  { ...MESSAGE, route: "endpoint Gateway", variant: "publish", run: publish({ isWebSocket: true }) },
].map(forDevices("MQTT", ({ config }) => config.mqtt));

const OBSERVE = { options: { Observe: 0 } };
const COAP_CREDENTIAL_BYTES_MAX = 16_384;

const coap = (method, prefix, options) => (attempt, { name, text }) =>
  requestCoap(attempt, method, `/ps/${prefix}${levelsOf(name)}`, { ...options, payload: method.startsWith("P") ? { text } : undefined });

const COAP = [
  { ...PLAIN_NAME, variant: "GET", marker: firstValue, isLive: false, passes: ["4.04"], run: coap("GET", "") },
  { ...DOLLAR_NAME, variant: "GET of a $ name", isLive: false, passes: ["4.04"], run: coap("GET", "$") },
  { ...PLAIN_NAME, variant: "observe", run: coap("GET", "", OBSERVE) },
  { ...DOLLAR_NAME, variant: "observe a $ name", run: coap("GET", "$", OBSERVE) },
  { ...wildcard("topic"), variant: "observe #", run: (attempt) => requestCoap(attempt, "GET", "/ps/#", OBSERVE) },
  { ...MESSAGE, variant: "POST over UDP", run: coap("POST", "", { isUdp: true }) },
  { ...MESSAGE, variant: "PUT", run: coap("PUT", "") },
  { ...MESSAGE, variant: "DELETE", names: topics(/^(plant|device):/), isWrite: false, isLast: true, run: coap("DELETE", "") },
].map(forDevices("CoAP", ({ config, who }) => config.coap && JSON.stringify(who.claims ?? {}).length * 4 / 3 < COAP_CREDENTIAL_BYTES_MAX));

export const PROBES = [...HTTP, ...GRPC, ...PHOENIX, ...YJS, ...MQTT, ...COAP, ...ADMIN];

/** Routes that serve no data. An anonymous client requests them, and must find no marker in the response. */
export const WITHOUT_DATA = [
  ...["/", "/v1/openapi.json", "/udf/time", "/udf/adjusted/{time}"].map((path) => http(`GET ${path}`, {})),
  ...["/assets/{absent}", "/examples", "/examples/{absent}"].map((path) => http(`GET ${path}`, { passes: ["no_such_path"] })),
  ...["/", "/startupz", "/livez", "/readyz?verbose", "/metrics"].map((path) => http(`GET ${path}`, { isAdmin: true })),
  http("GET /assets/{absent}", { isAdmin: true, passes: ["no_such_path"] }),
].map((probe) => ({ ...probe, applies: ({ who }) => who.isAnonymous, allowed: always, isList: true }));

/** Routes that nobody can use unless `demo.enabled` opens them to everyone. */
export const DISABLED = ["publish", "publish_binary", "disconnect"].map((name) =>
  http(`POST /demo/${name}`, { route: `public ANY /demo/${name}`, allowed: () => false, refusals: ["no_such_path"], ignoresInvalid: true }));

/** Routes without a probe, and why they need none. */
export const EXEMPT = {
  "admin GET /debug/heap": "exists only in the build of `make heap-profile`",
  "grpc Carry": "is served on the mesh port, to nodes with the secret of the cluster",
  "service health": "reports only readiness",
  "service v1": "is gRPC reflection, which serves the published .proto files",
  "service v1alpha": "is its earlier version",
  'computed &format!("/{name}/{{*rest}}")': "mounts reflection",
  'computed &format!("/{service}/{name}")': "mounts the gRPC methods, which are listed one by one",
  "endpoint CustomCode": "the routes of custom code, which the program itself authorizes",
  "mount path": "retries the routes without empty path segments",
};
