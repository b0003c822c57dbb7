// The table of client libraries under test. All suites use it.
import { existsSync } from "node:fs";
import { delimiter, join } from "node:path";
import { PhoenixClient, libraries } from "../../support/js/phoenix.mjs";
import { DriverClient } from "./adapters/driver.mjs";

/**
 * The capabilities of a library. Tests that need others are not run with it.
 *
 * - `push`: sends events and returns the replies. `refusal`: returns the server's reason for a refused join.
 * - `params`: sends join parameters. `reply`: returns the reply to a join. `leave`: leaves a channel.
 * - `order`: delivers messages in order.
 * - `reconnect`: reconnects and joins again after a lost connection.
 * - `rejoin`: joins a channel again after it has crashed. `ends`: reports that a channel was closed. `big`: accepts messages of several megabytes.
 * - `reopen`: joins again after the server has ended the connection. With long polling, versions before 1.8 cannot: they mistake the new session that
 *   the server offers for the old one. The same happens with Phoenix.
 * - `resume`: evaluates the join parameters again for each join, so that it can send its last position.
 * - `duplicate`: can open a second channel for a topic, and uses `join_ref` to distinguish the end of the first from that of the second.
 * - `binary`: sends and receives binary payloads over a WebSocket. Long polling cannot return them.
 * - `heartbeat`: has a configurable heartbeat interval.
 * - `presence`: keeps the presence list of a topic. `once`: has no duplicate entries. Versions before 1.4 list themselves twice, also with Phoenix.
 */
const common = ["push", "order", "leave", "refusal"];
const javascript = [...common, "params", "reply", "reconnect", "reopen", "rejoin", "ends", "heartbeat", "big", "presence"];

const phoenix = {
  "phoenix.js 1.2": { transports: ["websocket"], can: javascript },
  "phoenix.js 1.3": { transports: ["websocket", "longpoll"], can: [...javascript, "duplicate"] },
  "phoenix.js 1.4": { transports: ["websocket", "longpoll"], can: [...javascript, "duplicate", "resume", "once"] },
  "phoenix.js 1.5": { transports: ["websocket", "longpoll"], can: [...javascript, "duplicate", "resume", "once"] },
  "phoenix.js 1.6": { transports: ["websocket", "longpoll"], can: [...javascript, "duplicate", "resume", "once", "binary"] },
  "phoenix.js 1.7": { transports: ["websocket", "longpoll"], can: [...javascript, "duplicate", "resume", "once", "binary"] },
  "phoenix.js 1.8": { transports: ["websocket", "longpoll"], can: [...javascript, "duplicate", "resume", "once", "binary"] },
  "phoenix-channels": { transports: ["websocket"], can: javascript },
};

/** The capabilities that a library does not have over long polling. */
const lost = (library) => ["binary", "heartbeat", ...(library === "phoenix.js 1.8" ? [] : ["reopen"])];

const folder = (path) => new URL(path, import.meta.url).pathname;
/** The folder in which `make test-tools` installs the drivers. */
export const tools = process.env.TICKWIRE_CLIENT_TOOLS ?? folder("../../../target/client-tools");

export const python = join(tools, "python/bin/python");
export const java = ["java", "-XX:TieredStopAtLevel=1", "-cp", `${join(tools, "java")}${delimiter}${join(tools, "java/*")}`];
const drivers = {
  "phxsocket (Python)": {
    command: [python, folder("python/phxsocket_driver.py")],
    can: [...common, "params", "reply", "reconnect", "reopen"],
  },
  "phoenix-channels-python-client": {
    command: [python, folder("python/phoenix_channels_driver.py")],
    can: ["order", "leave", "refusal", "reconnect"],
  },
  "phx (Go)": {
    command: [join(tools, "phx-driver")],
    can: ["push", "leave", "refusal", "reply", "reconnect", "reopen", "rejoin", "big"],
  },
  "JavaPhoenixClient": {
    command: [...java, "Driver"],
    can: [...common, "params", "reply", "reconnect", "reopen", "rejoin", "resume", "big", "presence", "once"],
  },
  "phoenix_channels_client (Rust)": {
    command: [join(tools, "rust-driver")],
    can: ["push", "order", "leave", "big"],
  },
};

/** The reason why a driver cannot run, or false. */
export function missing([command, ...args]) {
  const paths = command.includes("/") ? [command] : process.env.PATH.split(delimiter).map((path) => join(path, command));
  const needed = command === "java" ? [join(tools, `java/${args.at(-1)}.class`)] : [];
  return !(paths.some(existsSync) && needed.every(existsSync)) && "not installed: make test-tools says why";
}

const realtime = [python, folder("python/realtime_driver.py")];
/** supabase's client for Python. It only supports its own kind of topics. */
export const realtimePython = { command: realtime, missing: missing(realtime) };

/** Every library with every transport that it supports: `{ name, transport, can, missing, open(options) }`. */
export const clients = [
  ...Object.entries(phoenix).flatMap(([library, { transports, can }]) => transports.map((transport) => ({
    name: `${library} over ${transport}`,
    library,
    transport,
    can: new Set(can.filter((what) => transport === "websocket" || !lost(library).includes(what))),
    missing: false,
    // Versions before 1.4 send a join again after this time even if it was answered, and a second join ends the first.
    open: (options) => new PhoenixClient(libraries[library](), { transport, retryMs: can.includes("resume") ? 50 : 1_000, ...options }),
  }))),
  ...Object.entries(drivers).map(([library, { command, can }]) => ({
    name: library,
    library,
    transport: "websocket",
    can: new Set(can),
    missing: missing(command),
    driver: true,
    open: (options) => new DriverClient(command, options),
  })),
];
