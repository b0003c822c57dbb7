// Turns a generated configuration into running nodes, and identities into their secrets.
import { randomUUID } from "node:crypto";
import { connect } from "node:http2";
import { join } from "node:path";
import { createSecureContext } from "node:tls";
import { certificate } from "../../support/js/certificate.mjs";
import { PUBLIC_KEY, signedToken, startAgain } from "../../support/js/edge.mjs";
import { Server, TOKEN_SECRET, fileWith, freePorts, launchCluster, mint, reload, temporaryFolder, until } from "../../support/js/harness.mjs";
import { PROVIDER_CLAIMS } from "../../support/js/server.mjs";
import { KEYS, OPERATOR } from "./generate.mjs";

const KEY_SUFFIX = randomUUID();

export function secretOf(config, who) {
  if (who.isAnonymous) return undefined;
  if (who.scopes) return `${who.isWrong ? "wrong" : who.name}-${KEY_SUFFIX}`;
  const sign = (claims) => (config.edge ? signedToken(who.name, { allow: undefined, ...claims }) : mint(claims));
  const token = sign(who.claims);
  return who.isWrong ? token.replace(/[^.]+$/, sign({ exp: 1 }).split(".")[2]) : token;
}

export function assignments(table) {
  return Object.entries(table).filter(([, value]) => value !== undefined).map(([key, value]) => `${key} = ${toml(value)}`);
}

function toml(value) {
  if (Array.isArray(value)) return `[${value.map(toml).join(", ")}]`;
  return typeof value === "object" ? `{ ${assignments(value).join(", ")} }` : JSON.stringify(value);
}

function accessSettings({ read, write, rules, roles, hasOnlyOwnRules }, keys) {
  return {
    "auth.anonymous": { read, write },
    "auth.key": keys.map((key) => ({ name: key.name, secret: secretOf({}, key), scopes: key.scopes.length > 0 ? key.scopes : undefined, allow: key.allow })),
    "auth.role": roles,
    channel: rules.length > 0 ? rules : undefined,
    "topics.built_in": hasOnlyOwnRules ? [] : ["market", "devices"],
  };
}

async function startNode(t, config, name, settings, tls) {
  const [http, grpc, admin, mqtt, coap, mesh] = await freePorts(6);
  const text = assignments({
    "node.id": name,
    "listen.http": `127.0.0.1:${http}`,
    "listen.grpc": `127.0.0.1:${grpc}`,
    "listen.admin": `127.0.0.1:${admin}`,
    "listen.mesh": `127.0.0.1:${mesh}`,
    ...(config.mqtt && { [tls ? "listen.mqtts" : "listen.mqtt"]: `127.0.0.1:${mqtt}`, "mqtt.websocket": true }),
    ...(config.coap && { "listen.coap": `127.0.0.1:${coap}` }),
    "market.stale_after": "1h",
    // A node keeps answering after the probes that retire and drain it.
    "drain.delay": "40s",
    socket: [{ path: "/socket", idle_timeout: "10m", y_websocket: "/yjs", hocuspocus: "/hocuspocus" }],
    ...(config.edge && { "auth.jwt.issuer": PROVIDER_CLAIMS.iss, "auth.jwt.audience": PROVIDER_CLAIMS.aud }),
    ...settings,
  }).join("\n");
  const file = fileWith("tickwire.toml", `${text}\n${config.edge ? PUBLIC_KEY : ""}`);
  const node = Object.assign(new Server(), { name, http, grpc, admin, mqtt, coap, tls, adminKey: secretOf({}, OPERATOR), config: file, folder: join(file, "..") });
  t.after(() => node.stop());
  await startAgain(node);
  node.http2 = connect(`http${tls ? "s" : ""}://127.0.0.1:${grpc}`, { ...tls }).on("error", () => {});
  return node;
}

async function startCluster(t, config, settings) {
  const files = certificate("127.0.0.1");
  const nodes = await launchCluster(2, ({ name, mesh, seeds }) => startNode(t, config, name, {
    ...settings,
    "listen.mesh": mesh,
    "listen.tls": { cert: fileWith("tls.crt", files["tls.crt"]), key: fileWith("tls.key", files["tls.key"]) },
    cluster: { discovery: "static", seeds },
    store: { kind: "embedded", path: temporaryFolder() },
  }, { secureContext: createSecureContext({ ca: files["ca.crt"] }) }));
  return { core: nodes[0], node: nodes[1] };
}

const sitesOf = ({ edge }, identities) => (edge ? [{ name: "site", scopes: ["edge"], allow: edge.allow }] : identities.filter((who) => who.allow));

/** Starts nodes until the test `t` ends. Data is published at `core`, and the probes go to `node`, which can be the same. */
export async function startNodes(t, config, identities, instruments) {
  const sites = sitesOf(config, identities);
  const common = { "market.instruments": fileWith("instruments.csv", instruments) };
  const settings = {
    ...common,
    ...accessSettings(config, [...KEYS, ...sites]),
    "auth.jwt.hs256_secret": TOKEN_SECRET,
    "auth.publish": config.isPublishOpen ? "open" : undefined,
    "auth.jwt.entitlements_claim": config.groups && !config.roles ? "groups" : undefined,
    ...(config.groups && { 'market.delay."*"': "1s", "tick_log.path": temporaryFolder() }),
    "books.join": config.booksJoin,
  };
  if (config.isCluster) return startCluster(t, config, settings);
  const core = await startNode(t, config, "core", settings);
  if (!config.edge) return { core, node: core };
  const edge = { core: [`http://127.0.0.1:${core.grpc}`], key_file: fileWith("key", secretOf(config, sites[0])), heartbeat: "15s" };
  return { core, node: await startNode(t, config, "edge", { ...common, ...accessSettings({ ...config.edge, hasOnlyOwnRules: config.edge.rules.length > 0 }, KEYS), edge }) };
}

/** Gives the core other rules, and waits until the probed node has them. */
export async function reloadNodes({ core, node, config }, reloaded) {
  const [before, after] = [config, reloaded].map((it) => assignments(accessSettings(it, [...KEYS, ...sitesOf(it, [])])).join("\n"));
  const rulesApplied = () => node.log.split("the rules of the core cluster apply").length;
  const earlier = rulesApplied();
  await reload(core, before, after);
  if (config.edge) await until("the new rules", () => rulesApplied() > earlier, [node]);
}
