// A local KuCoin with the instrument A. It issues tokens and snapshots over HTTP.
import { once } from "node:events";
import { readFileSync } from "node:fs";
import http from "node:http";
import https from "node:https";
import { WebSocketServer } from "ws";
import { example, file } from "./feed-try.mjs";

export class MockKucoin {
  tokens = 0;
  /** Each connection so far: `{ socket, url, messages }`. */
  connections = [];
  /** The book has one bid at each price from 1 to this number. */
  sequence = 1;
  /** Requests for paths that contain this text fail. */
  failing;

  /** Stops after the test `t`. `tls` is a certificate for `localhost`. */
  static async start(t, tls) {
    const venue = new MockKucoin();
    const server = tls ? https.createServer({ cert: tls["tls.crt"], key: tls["tls.key"] }) : http.createServer();
    server.on("request", (request, response) => {
      const data = venue.#answer(request);
      response.writeHead(data ? 200 : 500).end(JSON.stringify({ data: data ?? "hidden" }));
    });
    new WebSocketServer({ server }).on("connection", (socket, { url }) => {
      const messages = [];
      venue.connections.push({ socket, url, messages });
      socket.on("error", () => socket.terminate()).on("message", (data) => {
        messages.push(JSON.parse(data));
        if (String(data).includes("level2")) venue.change();
      });
    });
    await once(server.listen(0, "127.0.0.1"), "listening");
    t.after(() => server.close().closeAllConnections());
    venue.origin = `${tls ? "https://localhost" : "http://127.0.0.1"}:${server.address().port}`;
    const text = readFileSync(example("kucoin"), "utf8");
    venue.profile = file(text.replace(/https:\/\/[^/]+/g, venue.origin).replace(/wss:\/\/[^/]+/, "ws://127.0.0.1:1"));
    return venue;
  }

  get feed() {
    return `[[feed]]\nkind = "websocket"\nprofile = "${this.profile}"\nsymbols = ["A"]\nbooks = true\n`;
  }

  get bids() {
    return Array.from({ length: this.sequence }, (_, index) => [String(this.sequence - index), "1"]);
  }

  #answer({ method, url }) {
    if (this.failing && url.includes(this.failing)) return undefined;
    if (method === "POST") return { token: `hidden=${++this.tokens}`, instanceServers: [{ endpoint: `${this.origin.replace("http", "ws")}/named` }] };
    const snapshot = { sequence: String(this.sequence), bids: this.bids, asks: [] };
    // This delta overtakes the response.
    this.change();
    return snapshot;
  }

  send(message) {
    this.connections.at(-1).socket.send(JSON.stringify(message));
  }

  change() {
    const number = ++this.sequence;
    const changes = { bids: [this.bids[0]], asks: [] };
    this.send({ topic: "/market/level2:A", data: { sequenceStart: number, sequenceEnd: number, changes, time: Date.now() } });
  }
}
