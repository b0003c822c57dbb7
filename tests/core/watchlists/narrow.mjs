// A narrow link behind a proxy that buffers without a limit, which is the worst case for a sender.
import { once } from "node:events";
import { connect, createServer } from "node:net";

const STEP_MS = 20;

/** Relays to a port on loopback. All connections share `bytesPerSecond`, which a test may change. */
export async function narrowLink(t, target, bytesPerSecond = Infinity) {
  const link = { bytesPerSecond, bytes: 0 };
  const callers = new Set();
  let queue = [];
  let drainedAt = performance.now();

  const drain = () => {
    const now = performance.now();
    let allowed = Math.floor((link.bytesPerSecond * Math.max(now - drainedAt, 0.001)) / 1000);
    drainedAt = now;
    queue = queue.filter(({ caller }) => !caller.destroyed);
    while (allowed > 0 && queue.length > 0) {
      const [first] = queue;
      const part = first.chunk.subarray(0, allowed);
      first.caller.write(part);
      first.chunk = first.chunk.subarray(part.length);
      allowed -= part.length;
      link.bytes += part.length;
      if (first.chunk.length === 0) queue.shift();
    }
  };
  const timer = setInterval(drain, STEP_MS);

  const server = createServer({ noDelay: true }, (caller) => {
    const callee = connect({ port: target, host: "127.0.0.1", noDelay: true });
    callers.add(caller);
    caller.on("error", () => {}).on("close", () => callee.destroy()).pipe(callee);
    callee.on("error", () => caller.destroy()).on("data", (chunk) => queue.push({ caller, chunk }));
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => {
    clearInterval(timer);
    server.close();
    for (const caller of callers) caller.destroy();
  });
  return Object.assign(link, { port: server.address().port });
}
