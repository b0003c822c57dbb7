// phoenix.js is half of an application's download, and a bundler can neither drop its unused methods nor shorten their names. So the package has its
// own build of it. All that @types/phoenix declares for a socket, a channel and a push keeps its name and its behaviour.
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { resolve } from "node:path";

// The built-in page uses this plugin too, with its own copies of Rolldown and phoenix.js.
const { Visitor, parseSync } = createRequire(resolve("package.json"))("rolldown/utils");

const VERSION = "1.8.17";
const PHOENIX = "node_modules/phoenix/priv/static/phoenix.mjs";

/** The members of the features that the client replaces. */
const UNUSED = new RegExp(`\\b(${[
  // It needs `fetch` anyway.
  "XDomainRequest|xdomainRequest|XMLHttpRequest|xhrRequest",
  // It decides itself when to use long polling.
  "longPollFallbackMs|connectWithFallback|cancelFallback|fallback(Ref|ErrorRef|HealthCheck|Timer)|primaryPassedHealthCheck|getSession|storeSession|sessionStore",
  // It sends its own heartbeats.
  "(send|reset|skip)Heartbeat|clearHeartbeats|pendingHeartbeatRef|heartbeat(IntervalMs|Timer|Timeout|TimeoutTimer)",
  // It reconnects in a hidden tab too.
  "pageHidden|reconnectWhenHidden",
  // It has no use for these.
  "opts\\.debug|getLongPollTransport",
].join("|")})\\b`);

/** The types lack these members, but `Presence`, the client or applications use them. */
const IN_USE = ["joinPush", "joinRef", "rejoinTimer", "reconnectTimer", "pageHidden", "canPush", "isClosed", "isErrored", "isJoined", "isJoining", "isLeaving"];

const source = readFileSync(PHOENIX, "utf8");
const visit = (handlers) => new Visitor(handlers).visit(parseSync(PHOENIX, source).program);

/** The members that phoenix.js defines. Names without a capital letter are left out, because they can be fields of messages. */
export function phoenixNames() {
  const names = [];
  visit({
    MethodDefinition: ({ key }) => names.push(key.name),
    MemberExpression: ({ object, property }) => object.type === "ThisExpression" && names.push(property.name),
  });
  return names.filter((name) => /[A-Z]/.test(name) && !IN_USE.includes(name));
}

/** Blanks out the unused methods, the branches that depend on an unused member, and the one-line statements that name one. */
function withoutUnused() {
  let text = source;
  const textOf = ({ start, end }) => source.slice(start, end);
  const erase = (start, end) => (text = text.slice(0, start) + text.slice(start, end).replace(/./g, " ") + text.slice(end));
  visit({
    MethodDefinition: ({ key, start, end }) => UNUSED.test(key.name) && erase(start, end),
    IfStatement: ({ test, alternate, start, end }) => UNUSED.test(textOf(test)) && erase(start, alternate?.start ?? end),
    ExpressionStatement: (node) => UNUSED.test(textOf(node)) && !textOf(node).includes("\n") && erase(node.start, node.end),
  });
  return text;
}

/** The client creates the only socket, always with its own back-off and transport, an absolute address and the standard encoding. */
function withoutDefaults(text) {
  return text
    .replace(/\(tries\) => \{\s+if \((opts\.\w+AfterMs)\)[^]*?\n {4}\};/g, "$1;")
    .replace("opts.transport || global.WebSocket || LongPoll", "opts.transport")
    .replace(/if \(uri\.charAt\(0\) !== "\/"\)/, "if (true)")
    .replace(/if \(this\.transport !== LongPoll\)(?= \{\s+this\.encode)/, "if (false)")
    .replace(/opts\.(timeout|binaryType|logger|longpollerTimeout|params|vsn) \|\| /g, "");
}

/** Replaces constants such as `CHANNEL_STATES.joined` with their values. */
function withConstantsInlined(text) {
  const values = new Map();
  visit({ VariableDeclarator: ({ id, init }) => init?.properties?.forEach(({ key, value }) => values.set(`${id.name}.${key?.name}`, value?.raw)) });
  return text.replace(/\b[A-Z_]+\.\w+/g, (name) => values.get(name) ?? name);
}

export function trimPhoenix() {
  return {
    name: "trim-phoenix",
    load(path) {
      if (!path.endsWith("phoenix.mjs")) return null;
      const { version } = JSON.parse(readFileSync("node_modules/phoenix/package.json", "utf8"));
      if (version !== VERSION) this.error(`Check that UNUSED and IN_USE in trim-phoenix.mjs suit phoenix.js ${version}, and then change VERSION.`);
      return withConstantsInlined(withoutDefaults(withoutUnused()));
    },
  };
}
