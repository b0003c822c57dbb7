// An HTTP server for sinks, which fails on command.
import { once } from "node:events";
import { createServer } from "node:http";
import { createServer as createTlsServer } from "node:https";
import { text } from "node:stream/consumers";
import { freePorts } from "../../support/js/harness.mjs";

/** `answer(request)` returns `[status, body, headers]`, or nothing to leave the request open. `accepted` has the lines that got 2xx. */
export async function receiver(t, tls) {
  const [port] = await freePorts(1);
  const server = (tls ? createTlsServer : createServer)(tls ?? {}, async (request, response) => {
    const seen = { url: request.url, headers: request.headers, at: Date.now(), lines: (await text(request).catch(() => "")).split("\n").slice(0, -1) };
    self.requests.push(seen);
    const [status, body, headers] = self.answer(seen) ?? [];
    if (status < 300) self.accepted.push(...seen.lines);
    if (status) response.writeHead(status, headers).end(body);
  });
  const self = {
    url: `${tls ? "https" : "http"}://127.0.0.1:${port}`,
    requests: [],
    accepted: [],
    answer: () => [204],
    rows: () => self.accepted.map((line) => JSON.parse(line)),
    bids: () => self.accepted.map((line) => Number(JSON.parse(line).bid)),
    up: () => once(server.listen(port, "127.0.0.1"), "listening").then(() => self),
  };
  t.after(() => server.close().closeAllConnections());
  return self;
}
