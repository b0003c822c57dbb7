// A long line between a site and the core: a TCP relay with a delay, which can be cut.
import { once } from "node:events";
import { connect, createServer } from "node:net";
import { freePorts } from "./server.mjs";

export class Line {
  /** The bytes that it has taken for each side. */
  bytes = { toCore: 0, toSite: 0 };
  isCut = false;
  #sockets = new Set();
  #held = [];
  #accepted = 0;

  /**
   * @param {number[]} targets ports on loopback. Connections go to them in turn, as through a load balancer
   * @param {number} delay milliseconds in each direction
   */
  static async open(targets, delay) {
    const line = new Line();
    const [port] = await freePorts(1);
    const server = createServer({ noDelay: true, allowHalfOpen: true }, (site) => line.#accept(site)).listen(port, "127.0.0.1");
    await once(server, "listening");
    return Object.assign(line, { targets, delay, port, server });
  }

  /** Nothing arrives any more, not even the end of a connection. */
  cut() {
    this.isCut = true;
  }

  /** What was sent during the cut arrives now, as when TCP repeats it. */
  mend() {
    this.isCut = false;
    for (const deliver of this.#held.splice(0)) deliver();
  }

  /** Ends all connections at once. What is on its way is lost. */
  reset() {
    for (const socket of this.#sockets) socket.destroy();
  }

  close() {
    this.server.close();
    this.reset();
  }

  #accept(site) {
    const port = this.targets[this.#accepted++ % this.targets.length];
    let core;
    this.#later(() => {
      core = connect({ port, host: "127.0.0.1", noDelay: true, allowHalfOpen: true });
      this.#forward(core, () => site, "toSite");
    });
    this.#forward(site, () => core, "toCore");
  }

  #forward(from, to, direction) {
    this.#sockets.add(from);
    from.on("data", (chunk) => {
      this.bytes[direction] += chunk.length;
      this.#later(() => to().write(chunk));
    });
    from.on("end", () => this.#later(() => to().end()));
    from.on("error", () => this.#later(() => to().destroy()));
    from.on("close", () => this.#sockets.delete(from));
  }

  /** Timers of the same length fire in the order of their start. */
  #later(deliver) {
    setTimeout(() => {
      if (this.isCut) this.#held.push(deliver);
      else if (this.server.listening) deliver();
    }, this.delay);
  }
}
