// A bad network between one client and a node: it loses, repeats and reorders datagrams, and changes the client's port as a NAT does.
import { createHash } from "node:crypto";
import { createSocket } from "node:dgram";
import { once } from "node:events";

/** The share of the datagrams that meets each fault. */
const SHARE = 0.15;

/** After so many faults in a row a datagram passes, so that no client gives up by chance. */
const FAULTS_IN_A_ROW = 2;

export class Relay {
  counts = { lost: 0, repeated: 0, reordered: 0 };
  #client;
  #outer;
  #down;
  #mustChange = false;

  /** Relays from its `port` to the port `target` until the test `t` ends. The seed decides what happens to the n-th datagram of each direction. */
  static async start(t, target, seed) {
    const relay = new Relay();
    const inner = createSocket("udp4");
    const up = relay.#direction(`${seed} up`, (datagram) => relay.#outer.send(datagram, target, "127.0.0.1"));
    relay.#down = relay.#direction(`${seed} down`, (datagram) => inner.send(datagram, relay.#client.port, "127.0.0.1"));
    inner.on("message", (datagram, client) => {
      relay.#client = client;
      up(datagram);
    });
    relay.changePort();
    await once(inner.bind(0, "127.0.0.1"), "listening");
    t.after(() => [inner, relay.#outer].forEach((socket) => socket.close()));
    return Object.assign(relay, { port: inner.address().port });
  }

  /** From now on the node sees another source port, and what it sends to the old one is lost. */
  changePort() {
    const old = this.#outer;
    this.#mustChange = false;
    this.#outer = createSocket("udp4").bind(0, "127.0.0.1");
    this.#outer.on("message", (datagram) => (this.#mustChange ? this.changePort() : this.#down(datagram)));
    old?.close();
  }

  /** Loses the next datagram of the node and changes the port, so that the client repeats a request that the node has served. */
  changePortAtNextAnswer() { this.#mustChange = true; }

  #direction(seed, send) {
    let number = 0;
    let faults = 0;
    /** These follow the next datagram that passes. */
    const late = [];
    return (datagram) => {
      const chance = createHash("sha256").update(`${seed} ${number++}`).digest().readUInt16BE() / (1 << 16);
      const fault = faults < FAULTS_IN_A_ROW ? ["lost", "repeated", "reordered"][Math.floor(chance / SHARE)] : undefined;
      faults = fault ? faults + 1 : 0;
      if (fault) this.counts[fault] += 1;
      if (fault === "repeated") send(datagram);
      if (fault === "repeated" || fault === "reordered") late.push(datagram);
      if (!fault) for (const next of [datagram, ...late.splice(0)]) send(next);
    };
  }
}
