// A bad network between one client and a node: it loses, repeats and reorders datagrams, and changes the client's port as a NAT does.
import { createHash } from "node:crypto";
import { createSocket } from "node:dgram";
import { once } from "node:events";
import { parse } from "coap-packet";

/** The share of the datagrams that meets each fault. */
const SHARE = 0.15;

/** After so many faults in a row a datagram passes, so that no client gives up by chance. */
const FAULTS_IN_A_ROW = 2;

/**
 * How many faults one notification and its ACKs meet in all. The node sends it only five times (RFC 7252), and a change of the port costs one or
 * two of these. Faults in a row are no limit for that: they add up over both directions, and other datagrams pass in between.
 */
const FAULTS_OF_A_NOTIFICATION = 2;

/** The version and the type in the first four bits of a message. No record of DTLS begins with them. */
const CONFIRMABLE = 0b0100;
const ACK = 0b0110;
const RESET = 0b0111;

export class Relay {
  counts = { lost: 0, repeated: 0, reordered: 0 };
  #client;
  #outer;
  /** Old ports stay taken. Another client that got one would reject a notification, which ends the observation. */
  #sockets = [];
  #down;
  #mustChange = false;
  /** The last confirmable message of the node, which has one on its way at a time. */
  #notification = { faults: 0 };

  /** Relays from its `port` to the port `target` until the test `t` ends. The seed decides what happens to the n-th datagram of each direction. */
  static async start(t, target, seed) {
    const relay = new Relay();
    const inner = createSocket("udp4");
    const up = relay.#direction(`${seed} up`, [ACK, RESET], (datagram) => relay.#outer.send(datagram, target, "127.0.0.1"));
    relay.#down = relay.#direction(`${seed} down`, [CONFIRMABLE], (datagram) => inner.send(datagram, relay.#client.port, "127.0.0.1"));
    inner.on("message", (datagram, client) => {
      relay.#client = client;
      up(datagram);
    });
    relay.changePort();
    await once(inner.bind(0, "127.0.0.1"), "listening");
    t.after(() => [inner, ...relay.#sockets].forEach((socket) => socket.close()));
    return Object.assign(relay, { port: inner.address().port });
  }

  /** From now on the node sees another source port, and what it sends to the old one is lost. */
  changePort() {
    const old = this.#outer;
    this.#mustChange = false;
    this.#outer = createSocket("udp4").bind(0, "127.0.0.1");
    this.#outer.on("message", (datagram) => (this.#mustChange ? this.changePort() : this.#down(datagram)));
    this.#sockets.push(this.#outer);
    old?.removeAllListeners("message");
  }

  /** Loses the next datagram of the node and changes the port, so that the client repeats a request that the node has served. */
  changePortAtNextAnswer() { this.#mustChange = true; }

  /** The notification that a datagram carries or acknowledges. It has another id at each port, so its content identifies it. */
  #notificationOf(datagram) {
    const { token, payload } = parse(datagram);
    const content = Buffer.concat([token, payload]).toString("hex");
    // ACKs and pings are empty. The pings before the first notification count among its five transmissions.
    if (content && (this.#notification.content ??= content) !== content) this.#notification = { content, faults: 0 };
    return this.#notification;
  }

  /** In this direction, the messages of `notificationTypes` belong to notifications. */
  #direction(seed, notificationTypes, send) {
    let number = 0;
    let faults = 0;
    /** These follow the next datagram that passes. */
    const late = [];
    return (datagram) => {
      const chance = createHash("sha256").update(`${seed} ${number++}`).digest().readUInt16BE() / (1 << 16);
      const notification = notificationTypes.includes(datagram[0] >> 4) ? this.#notificationOf(datagram) : undefined;
      const mustPass = faults === FAULTS_IN_A_ROW || notification?.faults === FAULTS_OF_A_NOTIFICATION;
      const fault = mustPass ? undefined : ["lost", "repeated", "reordered"][Math.floor(chance / SHARE)];
      if (fault && notification) notification.faults += 1;
      faults = fault ? faults + 1 : 0;
      if (fault) this.counts[fault] += 1;
      if (fault === "repeated") send(datagram);
      if (fault === "repeated" || fault === "reordered") late.push(datagram);
      if (!fault) for (const next of [datagram, ...late.splice(0)]) send(next);
    };
  }
}
