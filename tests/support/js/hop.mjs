// One hop on the way of a price. It can fall behind gradually or go silent, and loses nothing.
import { once } from "node:events";
import { connect, createServer } from "node:net";
import { freePorts } from "./server.mjs";

export class Hop {
  #queue = [];
  #timer;
  /** The delay of data that is sent at a time, during a fault. */
  #delayAt;

  /** Delivers `slowdown` times more slowly, and so without long pauses, until the delay has reached `delayMs`. */
  fallBehind(delayMs, slowdown = 4) {
    const start = Date.now();
    this.#delayAt = (time) => Math.min(delayMs, (slowdown - 1) * (time - start));
    this.#timer ??= setInterval(() => this.#deliverUntil(Date.now()), 20).unref();
  }

  silence() {
    this.#delayAt = () => Infinity;
  }

  /** Ends the fault. All late data arrives at once. */
  mend() {
    clearInterval(this.#timer);
    this.#timer = undefined;
    this.#delayAt = undefined;
    this.#deliverUntil(Infinity);
  }

  pass(deliver) {
    if (this.#delayAt) this.#queue.push({ due: Date.now() + this.#delayAt(Date.now()), deliver });
    else deliver();
  }

  /** Relays TCP to a port on loopback until the test `t` ends, and returns its own port. Faults affect the responses, or both directions. */
  async relay(t, target, { bothWays = false } = {}) {
    const sockets = new Set();
    const forward = (from, to, hop) => {
      sockets.add(from);
      from.on("data", (chunk) => hop.pass(() => to.write(chunk)));
      from.on("error", () => {});
      from.on("close", () => {
        sockets.delete(from);
        hop.pass(() => to.end());
      });
    };
    const server = createServer({ noDelay: true }, (caller) => {
      const callee = connect({ port: target, host: "127.0.0.1", noDelay: true });
      forward(caller, callee, bothWays ? this : new Hop());
      forward(callee, caller, this);
    });
    const [port] = await freePorts(1);
    await once(server.listen(port, "127.0.0.1"), "listening");
    t.after(() => {
      server.close();
      for (const socket of sockets) socket.destroy();
    });
    return port;
  }

  #deliverUntil(time) {
    while (this.#queue[0]?.due <= time) this.#queue.shift().deliver();
  }
}
