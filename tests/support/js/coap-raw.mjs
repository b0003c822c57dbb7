// A small CoAP client for tests that must decide about each datagram or frame.
import assert from "node:assert/strict";
import { randomBytes, randomInt } from "node:crypto";
import { createSocket } from "node:dgram";
import { once } from "node:events";
import { connect } from "node:net";
import { generate, parse } from "coap-packet";
import { Responses } from "./coap-responses.mjs";

/** The packet library knows these options only by their numbers. */
export const ECHO = "252";
export const NO_RESPONSE = "258";
export const REQUEST_TAG = "292";

export const OBSERVE = { Observe: 0 };

/** The bit of Block1 and Block2 that announces a further block. */
export const HAS_MORE = 8;

/** The value of Block1 or Block2. The size is `16 << exponent`. */
export const block = (number, hasMore, exponent = 6) => number * 16 + (hasMore ? HAS_MORE : 0) + exponent;

export const hex = (text) => Buffer.from(text.replaceAll(" ", ""), "hex");

const bytesOf = (value) => (typeof value === "number" ? hex(value.toString(16).padStart(8, "0").replace(/^(00)+/, "")) : Buffer.from(value));

/** Writes a request. `options` has numbers, texts or bytes by the names of the options. */
export function encode(method, uri, { payload = "", options = {}, confirmable = true, token = randomBytes(4), messageId = randomInt(1 << 16) } = {}) {
  const [path, query] = uri.split("?");
  const all = [
    ...path.split("/").slice(1).map((segment) => ["Uri-Path", segment]),
    ...(query?.split("&") ?? []).map((parameter) => ["Uri-Query", parameter]),
    ...Object.entries(options),
  ].map(([name, value]) => ({ name, value: bytesOf(value) }));
  return generate({ code: method, confirmable, token, messageId, options: all, payload: Buffer.from(payload) }, Infinity);
}

function decode(datagram) {
  const packet = parse(datagram);
  const values = (name) => packet.options.filter((option) => option.name === name).map(({ value }) => value);
  const option = (name) => values(name)[0];
  const number = (name) => option(name)?.reduce((sum, byte) => sum * 256 + byte, 0);
  return { ...packet, payload: String(packet.payload), topic: values("Location-Path").join("/"), option, number };
}

/** One UDP socket. */
export class Udp {
  /** Whether it acknowledges nothing. */
  isSilent = false;
  /** The tokens that it neither acknowledges nor rejects. */
  ignoredTokens = [];
  /** The pause before a request is repeated. Without it there are no repeats, which a test would have to count. */
  repeatMs;
  sentBytes = 0;
  receivedBytes = 0;
  /** Every message that has arrived, also repeats and empty ones. */
  messages = new Responses(() => `a datagram from port ${this.port}`);
  #nextId = 0;
  #byToken = new Map();
  #seen = new Set();

  /** Opens a socket until the test `t` ends. It sends to `port` of its own address, and a test may change that port. */
  static async open(t, port, address = "127.0.0.1") {
    const client = Object.assign(new Udp(), { port, address, socket: createSocket("udp4") });
    client.socket.on("message", (datagram, sender) => client.#receive(datagram, sender.port));
    await once(client.socket.bind(0, address), "listening");
    t.after(() => client.socket.close());
    return client;
  }

  send(datagram, port = this.port) {
    this.sentBytes += datagram.length;
    this.socket.send(datagram, port, this.address);
  }

  #receive(datagram, port) {
    this.receivedBytes += datagram.length;
    const message = decode(datagram);
    const responses = this.#byToken.get(message.token.toString("hex"));
    const answer = { code: "0.00", messageId: message.messageId, [responses ? "ack" : "reset"]: true };
    const isIgnored = this.isSilent || this.ignoredTokens.some((token) => token.equals(message.token));
    if (message.confirmable && !isIgnored) this.send(generate(answer), port);
    const id = `${port} ${message.ack} ${message.messageId} ${message.token.toString("hex")}`;
    if (!this.#seen.has(id)) responses?.add(message);
    this.#seen.add(id);
    this.messages.add(message);
  }

  acknowledge({ messageId }) { this.send(generate({ code: "0.00", messageId, ack: true })); }

  #takeId() { return this.#nextId++ % (1 << 16); }

  async #repeatUntil(datagram, answered) {
    this.send(datagram);
    const timer = this.repeatMs && setInterval(() => this.send(datagram), this.repeatMs);
    return answered.finally(() => clearInterval(timer));
  }

  /** Sends a request, and returns its `Responses` when the first one is there. */
  async exchange(method, uri, { token = randomBytes(4), ...details } = {}) {
    const responses = new Responses(() => `${method} ${uri}`);
    this.#byToken.set(token.toString("hex"), responses);
    await this.#repeatUntil(encode(method, uri, { token, messageId: this.#takeId(), ...details }), responses.first());
    return responses;
  }

  async request(method, uri, payload = "", options = {}) { return (await this.exchange(method, uri, { payload, options })).all[0]; }

  async observe(uri) {
    const responses = await this.exchange("GET", uri, { options: OBSERVE });
    assert.equal(responses.all[0].code, "2.05", responses.all[0].payload);
    return responses;
  }

  /** Returns the parameter with the session token. */
  async login(credential, id = "tests") {
    const { code, payload } = await this.request("POST", `/login?id=${id}`, credential);
    assert.equal(code, "2.01", payload);
    return `t=${payload}`;
  }

  /** When the node has answered, it has read all earlier datagrams of this socket, and their answers are here. */
  ping() {
    const messageId = this.#takeId();
    const answered = this.messages.until((all) => all.some((message) => message.reset && message.messageId === messageId));
    return this.#repeatUntil(generate({ code: "0.00", confirmable: true, messageId }), answered);
  }
}

/** The lengths of a frame from 13, 269 and 65,805 on have 1, 2 and 4 further bytes (RFC 8323, section 3.2). */
const LENGTHS = [{ nibble: 15, from: 65_805, bytes: 4 }, { nibble: 14, from: 269, bytes: 2 }, { nibble: 13, from: 13, bytes: 1 }];

/** The frame with the same code, token, options and payload as a datagram. */
export function frameOf(datagram) {
  const tokenLength = datagram[0] & 15;
  const length = datagram.length - 4 - tokenLength;
  const { nibble, from, bytes } = LENGTHS.find(({ from }) => length >= from) ?? { nibble: length, bytes: 0 };
  const head = Buffer.alloc(1 + bytes, nibble << 4 | tokenLength);
  if (bytes > 0) head.writeUIntBE(length - from, 1, bytes);
  return Buffer.concat([head, datagram.subarray(1, 2), datagram.subarray(4)]);
}

/** One TCP connection. */
export class Tcp {
  messages = new Responses(() => "a frame");
  #unread = Buffer.alloc(0);

  /** Connects until the test `t` ends, and exchanges the settings. */
  static async open(t, port, address = "127.0.0.1") {
    const client = Object.assign(new Tcp(), { socket: connect({ port, host: address, noDelay: true }) });
    client.closed = new Promise((resolve) => client.socket.on("close", resolve));
    // The node may reset a connection whose data it has not read.
    client.socket.on("data", (chunk) => client.#receive(chunk)).on("error", () => {}).write(Buffer.of(0, 0xe1));
    t.after(() => client.socket.destroy());
    assert.equal((await client.messages.first()).code, "7.01");
    return client;
  }

  #receive(chunk) {
    this.#unread = Buffer.concat([this.#unread, chunk]);
    while (this.#unread.length > 0) {
      const frame = this.#unread;
      const { from, bytes } = LENGTHS.find(({ nibble }) => nibble === frame[0] >> 4) ?? { from: frame[0] >> 4, bytes: 0 };
      if (frame.length <= bytes) return;
      const end = 2 + bytes + (frame[0] & 15) + from + (bytes > 0 ? frame.readUIntBE(1, bytes) : 0);
      if (frame.length < end) return;
      this.#unread = frame.subarray(end);
      this.messages.add(decode(Buffer.concat([Buffer.of(0x40 | frame[0] & 15, frame[1 + bytes], 0, 0), frame.subarray(2 + bytes, end)])));
    }
  }

  request(method, uri, payload = "", options = {}) {
    const token = randomBytes(4);
    this.socket.write(frameOf(encode(method, uri, { payload, options, token })));
    return this.messages.until((all) => all.findLast((message) => message.token.equals(token)));
  }
}

/** The first datagram of a DTLS 1.2 client that offers TLS_PSK_WITH_AES_128_CCM_8 and the extended master secret (RFC 6347, section 4.2). */
export function clientHello({ random = randomBytes(32), cookie = Buffer.alloc(0) } = {}) {
  const body = Buffer.concat([hex("fefd"), random, Buffer.of(0, cookie.length), cookie, hex("0002 c0a8 01 00 0004 0017 0000")]);
  const number = cookie.length > 0 ? 1 : 0;
  const message = Buffer.concat([Buffer.of(1, 0, 0, body.length, 0, number, 0, 0, 0, 0, 0, body.length), body]);
  return Buffer.concat([hex("16 fefd 0000 0000000000"), Buffer.of(number, 0, message.length), message]);
}

/** Sends one datagram from a new socket, which stays open until the test `t` ends. Returns the socket, and a list that gets the answers. */
export function sendOnce(t, port, datagram) {
  const socket = createSocket("udp4");
  const answers = [];
  socket.on("message", (answer) => answers.push(answer)).bind(0, "127.0.0.1").send(datagram, port, "127.0.0.1");
  t.after(() => socket.close());
  return { socket, answers };
}
