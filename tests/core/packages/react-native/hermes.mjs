// Runs a bundle in Hermes, whose only input is its prompt, and does the work of native.js with real sockets.
import { spawn } from "node:child_process";
import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";
import { killAtExit } from "../../../support/js/harness.mjs";
import { load } from "../project.mjs";

const { WebSocket } = await load("ws");

function socketCalls(emit, signal) {
  const sockets = new Map();
  signal.addEventListener("abort", () => sockets.forEach((socket) => socket.terminate()));
  return {
    connect(id, url, protocols) {
      // React Native sends the server's own origin.
      const socket = new WebSocket(url, protocols ?? [], { origin: new URL(url.replace("ws", "http")).origin });
      sockets.set(id, socket);
      socket.on("open", () => emit("websocketOpen", { id, protocol: socket.protocol }));
      socket.on("message", (data) => emit("websocketMessage", { id, type: "text", data: String(data) }));
      socket.on("error", ({ message }) => emit("websocketFailed", { id, message }));
      socket.on("close", (code, reason) => emit("websocketClosed", { id, code, reason: String(reason) }));
    },
    send: (id, text) => sockets.get(id).send(text),
    close: (id, code, reason) => sockets.get(id).close(code, reason),
  };
}

function requestCalls(emit) {
  const requests = new Map();
  return {
    async request(id, { url, method, headers, data, responseType, incrementalUpdates }) {
      const { signal } = requests.set(id, new AbortController()).get(id);
      try {
        const response = await fetch(url, { method, headers, signal, ...(data.string && { body: data.string }) });
        const body = Buffer.from(await response.arrayBuffer()).toString(responseType === "text" ? "utf8" : "base64");
        emit("didReceiveNetworkResponse", [id, response.status, Object.fromEntries(response.headers), url]);
        emit(incrementalUpdates ? "didReceiveNetworkIncrementalData" : "didReceiveNetworkData", [id, body]);
        emit("didCompleteNetworkResponse", [id, "", false]);
      } catch ({ message }) {
        emit("didCompleteNetworkResponse", [id, message, false]);
      }
    },
    abort: (id) => requests.get(id).abort(),
  };
}

/** Hermes ends with the test `t`. `screen` is what the app has shown last, and `problems` has all other output. */
export function startHermes(t, program, bundle) {
  const child = spawn(program, ["-w", "-prompt=", "-prompt2="]);
  killAtExit(child);
  const ended = new AbortController();
  t.after(() => {
    ended.abort();
    child.stdin.destroy();
    child.kill("SIGKILL");
  });

  const call = (name, ...values) => {
    if (!ended.signal.aborted) child.stdin.write(`void ${name}(...${JSON.stringify(values)})\n`);
  };
  const app = { call, screen: undefined, events: new Set(), problems: [] };
  const emit = (event, value) => {
    app.events.add(event);
    call("__rctDeviceEventEmitter.emit", event, value);
  };
  const calls = {
    ...socketCalls(emit, ended.signal),
    ...requestCalls(emit),
    setTimeout: (id, delayMs) => setTimeout(call, delayMs, "fireTimer", id).unref(),
    show: (screen) => (app.screen = screen.join(" ")),
    log: (text) => app.problems.push(text),
  };

  child.stderr.on("data", (text) => app.problems.push(String(text)));
  createInterface(child.stdout).on("line", (line) => {
    if (ended.signal.aborted || line === "undefined") return;
    const [name, ...values] = line.startsWith("native ") ? JSON.parse(line.slice("native ".length)) : ["log", line];
    calls[name](...values);
  });

  call("globalThis.eval", readFileSync(new URL("native.js", import.meta.url), "utf8"));
  call("globalThis.eval", bundle);
  return app;
}
