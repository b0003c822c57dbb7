// A watchlist over gRPC, kept by the rules in watchlist.proto.
import { ANONYMOUS, grpcCodeOf, openGrpc } from "../../support/js/protocols.mjs";

const NUMBERS = ["ts", "last_ts", "seq"];

/** `node` needs only the port `grpc`. The list gets an `ending` when the call fails. */
export async function watchCall(t, node, request, who = ANONYMOUS) {
  const { client, metadata } = await openGrpc(node, who, "WatchlistService");
  const call = client.Watch(metadata);
  t.after(() => {
    call.cancel();
    client.close();
  });

  const table = new Map();
  let current = Infinity;
  const list = {
    call,
    changes: [],
    rows: () => Object.fromEntries([...table.values()].map(({ symbol, ...row }) => [symbol, row])),
    isLive: (row) => row.status === "ok" && !list.ending && performance.now() - current < 5000,
  };

  call.on("error", (error) => (list.ending = grpcCodeOf(error)));
  call.on("data", ({ removed = [], rows = [], clock_ms: ms, ping }) => {
    for (const number of removed) table.delete(number);
    for (const { number, fields = [], ...row } of rows) {
      // Reflection describes a map as a list of entries.
      for (const { key, value } of fields) row[key] = value;
      for (const name of NUMBERS) if (name in row) row[name] = Number(row[name]);
      list.changes.push(row);
      table.set(number, { ...("symbol" in row ? {} : table.get(number)), ...row });
    }
    if (ms !== undefined) current = Math.min(performance.now(), current + ms);
    if (ping && !call.writableEnded) call.write({ pong: ping });
  });
  call.write(request);
  return list;
}
