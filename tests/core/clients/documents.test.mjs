// Documents of Yjs with the providers that editors use, unchanged, against a real server.
import assert from "node:assert/strict";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, describe, test } from "node:test";
import * as hocuspocus4 from "@hocuspocus/provider";
import * as hocuspocus2 from "hocuspocus2";
import * as hocuspocus3 from "hocuspocus3";
import { LongPoll, Socket } from "phoenix18";
import { WebSocket } from "ws";
import { PhoenixChannelProvider } from "y-phoenix-channel";
import { WebsocketProvider } from "y-websocket";
import { WebsocketProvider as OldWebsocketProvider } from "y-websocket30";
import * as Y from "yjs";
import { Server, eventually, mint } from "../../support/js/harness.mjs";

const CONFIG = `
[[socket]]
path = "/socket"
y_websocket = "/yjs"
hocuspocus = "/hocuspocus"

[[channel]]
pattern = "doc:small-*"
kind = "doc"
join = "anyone"
write = "anyone"
bytes = "1KiB"

[[channel]]
pattern = "doc:private-*"
kind = "doc"
join = "token"
write = "token"

[[channel]]
pattern = "doc:*"
kind = "doc"
join = "anyone"
write = "token"
`;

const TOKEN = mint({ sub: "ann", allow: ["*"], exp: Date.now() / 1000 + 600 });

let server;
before(async () => {
  globalThis.WebSocket ??= WebSocket;
  server = await Server.start(CONFIG);
});
after(() => server?.stop());

/** How each library opens the document `doc:NAME`. */
const libraries = {
  "y-websocket": (name, document, token) => {
    const address = `ws://127.0.0.1:${server.http}/yjs`;
    const options = { WebSocketPolyfill: WebSocket, disableBc: true, params: token ? { token } : {} };
    const provider = new WebsocketProvider(address, name, document, options);
    return { provider, awareness: provider.awareness, close: () => provider.destroy() };
  },
  "y-phoenix-channel": (name, document, token) => {
    const socket = new Socket(`ws://127.0.0.1:${server.http}/socket`, { transport: WebSocket, params: token ? { token } : {} });
    socket.connect();
    const provider = new PhoenixChannelProvider(socket, `doc:${name}`, document, { disableBc: true });
    return { provider, awareness: provider.awareness, close: () => { provider.destroy(); socket.disconnect(); } };
  },
  hocuspocus: (name, document, token) => {
    const websocketProvider = new hocuspocus4.HocuspocusProviderWebsocket({ url: `ws://127.0.0.1:${server.http}/hocuspocus`, WebSocketPolyfill: WebSocket });
    const provider = new hocuspocus4.HocuspocusProvider({ websocketProvider, name, document, token: token ?? "" });
    provider.attach();
    return { provider, awareness: provider.awareness, close: () => { provider.destroy(); websocketProvider.destroy(); } };
  },
};

async function open(library, name, token = TOKEN) {
  const document = new Y.Doc();
  const client = { document, text: document.getText("text"), ...libraries[library](name, document, token) };
  await eventually(() => client.provider.synced, { what: `${library} is synchronised` });
  return client;
}

const names = Object.keys(libraries);

for (const library of names) {
  describe(library, () => {
    test("edits and cursors reach clients of all libraries, and cursors end with their client", async () => {
      const name = `all-${library}`;
      const clients = await Promise.all([library, ...names].map((other) => open(other, name)));
      const [first, ...others] = clients;
      for (const [number, client] of clients.entries()) client.text.insert(0, `${number}`);
      const texts = () => new Set(clients.map((client) => client.text.toString()));
      await eventually(() => texts().size === 1 && first.text.length === 4, { what: "all texts are equal" });
      first.awareness.setLocalStateField("cursor", 7);
      const sees = (client) => client.awareness.getStates().get(first.document.clientID)?.cursor === 7;
      await eventually(() => others.every(sees), { what: "all clients see the cursor" });
      const late = await open("y-websocket", name);
      await eventually(() => late.text.length === 4 && sees(late), { what: "a late client gets text and cursor" });
      first.close();
      await eventually(() => [...others, late].every((client) => !client.awareness.getStates().has(first.document.clientID)), { what: "the cursor is gone" });
      for (const client of [...others, late]) client.close();
    });

    test("edits survive a restart of the server, and those made offline arrive", async () => {
      const name = `offline-${library}`;
      const [one, other] = [await open(library, name), await open(library, name)];
      one.text.insert(0, "before ");
      await eventually(() => other.text.toString() === "before ", { what: "the edit arrives" });
      await server.restart("SIGKILL");
      one.text.insert(one.text.length, "after");
      await eventually(() => other.text.toString() === "before after", { what: "the clients synchronise again", within: 20_000 });
      one.close();
      other.close();
    });
  });
}

test("clients without the right to write only read", async () => {
  const writer = await open("y-websocket", "readers");
  writer.text.insert(0, "text");
  const reader = await open("hocuspocus", "readers", "");
  await eventually(() => reader.text.toString() === "text", { what: "the reader gets the text" });
  assert.equal(reader.provider.authorizedScope, "readonly");
  reader.text.insert(0, "no ");
  const other = await open("y-websocket", "readers", null);
  const closed = new Promise((resolve) => other.provider.on("connection-close", resolve));
  other.text.insert(0, "no ");
  const { code, reason } = await closed;
  assert.deepEqual([code, String(reason)], [4403, "read_only"]);
  writer.text.insert(4, "!");
  await eventually(() => reader.text.toString().endsWith("text!"), { what: "the reader gets later changes" });
  assert.equal(writer.text.toString(), "text!");
  for (const client of [writer, reader, other]) client.close();
});

test("a full document refuses more text with a code, and accepts deletions", async () => {
  const client = await open("y-websocket", "small-1");
  client.text.insert(0, "x".repeat(900));
  const closed = new Promise((resolve) => client.provider.on("connection-close", resolve));
  client.text.insert(0, "y".repeat(500));
  const { code, reason } = await closed;
  assert.deepEqual([code, String(reason)], [4413, "document_full"]);
  client.close();
  const next = await open("y-websocket", "small-1");
  assert.equal(next.text.toString(), "x".repeat(900));
  next.text.delete(0, 800);
  const other = await open("y-websocket", "small-1");
  await eventually(() => other.text.length === 100, { what: "the deletion arrives" });
  next.close();
  other.close();
});

test("edits that a full document has refused arrive when there is room", async () => {
  const [writer, other] = [await open("y-phoenix-channel", "small-2"), await open("y-websocket", "small-2")];
  writer.text.insert(0, "x".repeat(900));
  await eventually(() => other.text.length === 900, { what: "the first edit arrives" });
  const replies = [];
  writer.provider.socket.onMessage(({ payload }) => replies.push(payload.response?.reason));
  writer.text.insert(900, "y".repeat(500));
  await eventually(() => replies.includes("document_full"), { what: "the refusal" });
  other.text.delete(0, 800);
  await eventually(() => writer.text.length === 600, { what: "the deletion arrives" });
  assert.equal(other.text.length, 100);
  const types = () => writer.text.insert(600, "z");
  await eventually(() => types() ?? other.text.toString().includes("yz"), { what: "the refused edit arrives with a later one" });
  for (const client of [writer, other]) client.close();
});

test("a client whose token is refused gets nothing", async () => {
  const writer = await open("y-websocket", "refused");
  const document = new Y.Doc();
  const { provider, close } = libraries.hocuspocus("refused", document, "no token");
  await new Promise((resolve) => provider.on("authenticationFailed", resolve));
  writer.text.insert(0, "text");
  const reader = await open("hocuspocus", "refused");
  await eventually(() => reader.text.length === 4, { what: "the edit arrives" });
  assert.equal(document.getText("text").length, 0);
  for (const client of [writer, reader, { close }]) client.close();
});

/** A class of sockets that records when each one begins and how it ends. */
function recordedSockets() {
  const sockets = [];
  class RecordedSocket extends WebSocket {
    constructor(...args) {
      super(...args);
      const record = { socket: this, beganAt: performance.now() };
      sockets.push(record);
      this.on("close", (code, reason) => { record.end = [code, String(reason)]; });
      // The libraries remove their own listeners before they close a socket that is still connecting.
      this.on("error", () => {});
    }
  }
  return { sockets, RecordedSocket };
}

/**
 * The first three refusals come at once, and each later one after five seconds. So the sixth socket begins ten seconds after the first.
 * A slow machine only makes that longer.
 */
async function expectSlowReturns(sockets, end) {
  await eventually(() => sockets.length >= 6, { what: "the client comes back five times", within: 60_000 });
  assert.ok(sockets[5].beganAt - sockets[0].beganAt > 9000);
  assert.deepEqual(sockets[4].end, end);
}

/** One Hocuspocus socket, which ends with the test. */
function hocuspocusSocket(t, library, query = "") {
  const { sockets, RecordedSocket } = recordedSockets();
  const url = server.socket(`/hocuspocus${query}`);
  const websocketProvider = new library.HocuspocusProviderWebsocket({ url, WebSocketPolyfill: RecordedSocket });
  const providers = [];
  t.after(() => [...providers, websocketProvider].forEach((provider) => provider.destroy()));
  const attach = (name, token = TOKEN) => {
    const document = new Y.Doc();
    const provider = new library.HocuspocusProvider({ websocketProvider, name, document, token, broadcast: false });
    const client = { provider, text: document.getText("text"), notices: [], denials: [] };
    provider.on("stateless", ({ payload }) => client.notices.push(JSON.parse(payload).reason));
    provider.on("authenticationFailed", ({ reason }) => client.denials.push(reason));
    provider.attach?.();
    providers.push(provider);
    return client;
  };
  return { sockets, attach };
}

/** A provider of y-websocket, which ends with the test. */
function websocketClient(t, Provider, name, params) {
  const { sockets, RecordedSocket } = recordedSockets();
  const document = new Y.Doc();
  const provider = new Provider(server.socket("/yjs"), name, document, { WebSocketPolyfill: RecordedSocket, disableBc: true, params });
  t.after(() => { provider.destroy(); document.destroy(); });
  return { sockets, provider, text: document.getText("text") };
}

const saved = ({ provider }) => eventually(() => provider.synced && provider.unsyncedChanges === 0, { what: "the server has all edits" });

async function expectText(t, name, expected) {
  const { text } = websocketClient(t, WebsocketProvider, name, { token: TOKEN });
  await eventually(() => text.toString() === expected, { what: `${name} has its text`, detail: () => text.toString() });
}

const tokenOf = (sub, seconds) => mint({ sub, allow: ["*"], exp: Date.now() / 1000 + seconds });

describe("refusals", { concurrency: true }, () => {
  for (const [version, library] of Object.entries({ 2: hocuspocus2, 3: hocuspocus3, 4: hocuspocus4 })) {
    test(`Hocuspocus ${version}: a full document refuses the edit, keeps the socket, and takes the edit when there is room`, async (t) => {
      const { sockets, attach } = hocuspocusSocket(t, library);
      const full = attach(`small-h${version}`);
      const other = attach(`beside-full-${version}`);
      await saved(full);
      full.text.insert(0, "x".repeat(900));
      await saved(full);
      full.text.insert(900, "y".repeat(500));
      await eventually(() => full.notices.includes("document_full"), { what: "the client learns the reason" });
      other.text.insert(0, "other");
      await expectText(t, `beside-full-${version}`, "other");
      assert.ok(full.provider.hasUnsyncedChanges);
      full.text.delete(900, 499);
      await expectText(t, `small-h${version}`, `${"x".repeat(900)}y`);
      await saved(full);
      assert.equal(sockets.length, 1);
    });

    test(`Hocuspocus ${version}: a malformed edit and a forbidden document end only that document`, async (t) => {
      const { sockets, attach } = hocuspocusSocket(t, library);
      const broken = attach(`bad${version}`);
      const forbidden = attach(`private-${version}`, null);
      const other = attach(`beside-broken-${version}`);
      await saved(broken);
      // The name, an update, and three bytes that are not one.
      sockets[0].socket.send(Buffer.from([4, ...Buffer.from(`bad${version}`), 0, 2, 3, 9, 9, 9]));
      await eventually(() => broken.denials.length > 0 && forbidden.denials.length > 0, { what: "both are refused" });
      assert.deepEqual([broken.denials, forbidden.denials], [["invalid_update"], ["unauthorized"]]);
      other.text.insert(0, "other");
      await expectText(t, `beside-broken-${version}`, "other");
      assert.equal(sockets.length, 1);
    });

    test(`Hocuspocus ${version}: a token in the address that is refused has its reason in the close frame`, async (t) => {
      const { sockets, attach } = hocuspocusSocket(t, library, `?token=${TOKEN}x`);
      attach("any");
      assert.deepEqual(await eventually(() => sockets[0]?.end, { what: "the socket ends" }), [4401, "token_invalid"]);
    });
  }

  test("Hocuspocus 2, which reconnects without a pause, is slowed down if its whole socket is refused", async (t) => {
    const { sockets, attach } = hocuspocusSocket(t, hocuspocus2, `?token=${tokenOf("storm", 600)}`);
    // A name that is longer than its message.
    attach("storm").provider.on("authenticated", () => sockets.at(-1).socket.send(Buffer.from([9, 1])));
    await expectSlowReturns(sockets, [4400, "invalid_message"]);
  });

  test("an edit that is larger than any document ends the socket with a code that stops the client", async (t) => {
    const { sockets, attach } = hocuspocusSocket(t, hocuspocus2, `?token=${tokenOf("large", 600)}`);
    const clients = [attach("large"), websocketClient(t, WebsocketProvider, "large", { token: TOKEN })];
    await eventually(() => clients.every(({ provider }) => provider.synced), { what: "both are synchronised" });
    for (const { text } of clients) text.insert(0, "x".repeat(11 << 20));
    const ends = () => [sockets[0].end, clients[1].sockets[0].end];
    await eventually(() => ends().every(Boolean), { what: "both sockets end" });
    assert.deepEqual(ends(), [[1009, "message_too_big"], [4413, "message_too_big"]]);
  });

  test("y-websocket 3.0, which ignores close codes, is slowed down, and other clients of its document are not refused", async (t) => {
    const { sockets, text } = websocketClient(t, OldWebsocketProvider, "small-old", {});
    text.insert(0, "x".repeat(2000));
    await expectSlowReturns(sockets, [4413, "document_full"]);
    const other = websocketClient(t, OldWebsocketProvider, "small-old", {});
    other.text.insert(0, "fits");
    await expectText(t, "small-old", "fits");
    assert.equal(other.sockets.length, 1);
  });

  test("y-websocket 3.0 with a refused token learns the reason and is slowed down", async (t) => {
    const { sockets } = websocketClient(t, OldWebsocketProvider, "wrong-token-old", { token: `${TOKEN}x` });
    await expectSlowReturns(sockets, [4401, "token_invalid"]);
  });

  test("y-websocket 3.1 comes back if its token is not valid yet", async (t) => {
    const now = Date.now() / 1000;
    const token = mint({ sub: "early", nbf: Math.floor(now + 3000), exp: now + 6000 });
    const { sockets } = websocketClient(t, WebsocketProvider, "early-token", { token });
    await eventually(() => sockets.length > 1, { what: "the client comes back" });
    assert.deepEqual(sockets[0].end, [1012, "token_invalid"]);
  });

  test("Hocuspocus is refused a name that would fill the memory", async (t) => {
    const { sockets, attach } = hocuspocusSocket(t, hocuspocus4, `?token=${tokenOf("long-name", 600)}`);
    attach("n".repeat(2000));
    assert.deepEqual(await eventually(() => sockets[0]?.end, { what: "the socket ends" }), [4400, "invalid_message"]);
  });

  test("y-websocket 3.1 with a refused token learns the reason and stops", async (t) => {
    const { provider } = websocketClient(t, WebsocketProvider, "wrong-token", { token: `${TOKEN}x` });
    const end = await new Promise((resolve) => provider.on("closed", resolve));
    assert.deepEqual(end, { code: 4401, reason: "token_invalid" });
  });

  for (const [version, Provider] of Object.entries({ "3.0": OldWebsocketProvider, 3.1: WebsocketProvider })) {
    for (const [when, seconds] of Object.entries({ "while it is connected": 5, "before it connects": -5 })) {
      test(`y-websocket ${version} continues with a new token if its token expires ${when}`, async (t) => {
        const name = `private-${version}-${seconds}`;
        const { sockets, provider, text } = websocketClient(t, Provider, name, { token: tokenOf("ben", seconds) });
        provider.on("connection-close", () => { provider.params.token = TOKEN; });
        assert.deepEqual(await eventually(() => sockets[0].end, { what: "the token expires", within: 30_000 }), [1012, "token_expired"]);
        text.insert(0, "later");
        await expectText(t, name, "later");
      });
    }
  }
});

test("long polling is refused with a code", async () => {
  const socket = new Socket(`http://127.0.0.1:${server.http}/socket`, { transport: LongPoll });
  socket.connect();
  const refusal = await new Promise((resolve) => socket.channel("doc:polled").join().receive("error", resolve));
  assert.equal(refusal.reason, "binary_needed");
  socket.disconnect();
});

test("a document in a store needs no client to survive a restart", async () => {
  const folder = mkdtempSync(join(tmpdir(), "tickwire-documents-"));
  const first = server;
  server = await Server.start(`${CONFIG}\n[store]\nkind = "embedded"\npath = "${folder}"\n`);
  try {
    const writer = await open("y-websocket", "stored");
    for (const letter of "a long text of many edits") writer.text.insert(writer.text.length, letter);
    writer.text.delete(0, 7);
    const reader = await open("y-websocket", "stored");
    await eventually(() => reader.text.toString() === "text of many edits", { what: "the edits arrive" });
    writer.close();
    reader.close();
    for (let restart = 0; restart < 2; restart++) {
      await server.restart();
      const next = await open("hocuspocus", "stored");
      assert.equal(next.text.toString(), `text of many edits${"!".repeat(restart)}`);
      next.text.insert(next.text.length, "!");
      await eventually(() => !next.provider.hasUnsyncedChanges, { what: "the server has the edit" });
      next.close();
    }
  } finally {
    await server.stop();
    server = first;
    rmSync(folder, { recursive: true });
  }
});
