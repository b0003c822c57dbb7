/** The one socket of a client. It is open while topics are followed, renews its token, and finds out why it cannot connect. */

import { Socket, type Channel, type SocketConnectOption } from "phoenix";
import { backOff, backoffMs } from "./backoff.js";
import { SESSION_LIMIT, SOCKET_FULL, TickwireError } from "./error.js";
import { Heartbeat } from "./heartbeat.js";
import type { Http } from "./http.js";
import { LIMIT_CLOSE_CODE, MESSAGE_RATE, Polling } from "./long-poll.js";
import type { TickerGroup } from "./ticker-group.js";
import type { Refusal, Topic } from "./topic.js";

export type Transport = new (address: string, protocols?: string[]) => unknown;

/** Offers the client's name as a subprotocol beside its token. The address stays as applications expect it. */
function withClientName(transport: Transport, name: string): Transport {
  return new Proxy(transport, {
    construct: (_, [address, protocols]: [string, string[]?]) =>
      new transport(address, protocols && [...protocols, `tickwire_client.${name}`]) as object,
  });
}

type Follower = Pick<Topic<unknown>, "interrupt" | "retry" | "publish" | "needsRoom" | "giveWay">;

/** The parts of phoenix.js that its type definitions lack. */
interface Internals {
  readonly conn: { close(): void; terminate?(): void } | null;
  readonly channels: readonly Channel[];
  transport: unknown;
  authToken: (() => string) | undefined;
}

interface Message {
  readonly topic: string;
  readonly event: string;
  readonly ref: string;
  readonly payload: { readonly response?: Refusal };
}

const DIAL_TIMEOUT_MS = 10_000;
/** A single WebSocket can also fail because its node is restarting. */
const FAILURES_BEFORE_POLLING = 2;
const CLOSE_TIMEOUT_MS = 1000;
/** Timers overflow after 24 days. */
const TIMER_MAX_MS = 86_400_000;

export class Connection {
  readonly http: Http;
  /** That of the socket which has opened last. */
  heartbeat: Heartbeat | undefined;
  /** How many topics have left. */
  departures = 0;
  /** A number of topics that is known to exceed the limit of this socket. */
  tooManyTopics = Infinity;
  /** The groups that have a topic for each symbol, and could use a watchlist instead. */
  readonly groups = new Set<TickerGroup>();
  /** The server has ended the socket with `session_limit`. Only the application may clear this, or two clients would keep displacing each other. */
  isOverLimit = false;
  readonly #path: string;
  readonly #transport: Transport | undefined;
  /** By this name, the server knows which socket a new one replaces. It only has to differ from those of the same user. */
  readonly #name = Math.random().toString(36).slice(2);
  readonly #followers = new Set<Follower>();
  /** The references of joins that were left before their reply. The server counts their topics until it replies. */
  readonly #abandonedJoins = new Set<string>();
  /** The joins with a lower reference were sent before groups last made room. */
  #roomRef = 0;
  #socket: (Socket & Internals) | undefined;
  /** Counts dials and disconnects. A late result of an earlier one is ignored. */
  #attempt = 0;
  /** Counts the dials that have failed although HTTP requests work. */
  #failures = 0;
  #isWanted = false;
  #isPinned = false;
  #hasOpened = false;
  /** The token that the server has for this socket. */
  #sentToken = "";
  #problem: TickwireError | undefined;
  #dialTimer: ReturnType<typeof setTimeout> | undefined;
  #tokenTimer: ReturnType<typeof setTimeout> | undefined;

  constructor(http: Http, path: string, transport: Transport | undefined) {
    this.http = http;
    this.#path = path;
    this.#transport = transport;
  }

  get socket(): Socket & Internals {
    return (this.#socket ??= this.#create());
  }

  /** Keeps the socket open for the application's own channels. */
  pin(): Socket {
    if (!this.#isPinned && !this.#isWanted) this.socket.connect();
    this.#isPinned = true;
    return this.socket;
  }

  add(follower: Follower): void {
    if (!this.#isWanted) this.socket.connect();
    this.#followers.add(follower);
    if (this.#problem) follower.interrupt(this.#problem);
  }

  remove(follower: Follower): void {
    this.#followers.delete(follower);
    this.departures++;
    [...this.#followers].find((follower) => follower.needsRoom())?.retry();
    if (!this.#followers.size && !this.#isPinned) this.close();
  }

  leave(channel: Channel): void {
    if (channel.state === "joining") this.#abandonedJoins.add((channel as Channel & { joinRef(): string }).joinRef());
    channel.leave();
  }

  /** Whether the server is about to free topics that the client has left. */
  get expectsRoom(): boolean {
    return this.#abandonedJoins.size > 0;
  }

  /** The socket was too full for a join, before which `departures` topics had left. */
  makeRoom(departures: number): void {
    this.#closeLingering();
    while (departures === this.departures && !this.expectsRoom && this.groups.size) {
      this.tooManyTopics = Math.min(this.tooManyTopics, this.socket.channels.length);
      this.#moveLargestGroups();
      this.#closeLingering();
      this.#roomRef = Number(this.socket.makeRef());
    }
  }

  close(): void {
    this.#isPinned = false;
    globalThis.removeEventListener?.("offline", this.#networkChanged);
    globalThis.removeEventListener?.("online", this.#networkChanged);
    this.#disconnect();
  }

  /** Replaces the socket, because it is dead or the user has changed. */
  reconnect(): void {
    if (!this.#isWanted) return;
    this.#disconnect();
    this.socket.connect();
  }

  /** The socket has become late, or has caught up. */
  publish(): void {
    for (const follower of this.#followers) follower.publish();
  }

  /** A socket stays open for a while after the network is gone. An offline browser dials too, because it still reaches its own machine. */
  readonly #networkChanged = ({ type }: Event): void => {
    if (type === "offline" || !this.socket.isConnected() || this.heartbeat?.isLate()) this.reconnect();
  };

  #closeLingering(): void {
    for (const follower of this.#followers) follower.giveWay();
  }

  /** Moves at least half of the groups' symbols, so that many small groups need only a few rounds of refused joins. */
  #moveLargestGroups(): void {
    const groups = [...this.groups].sort((one, other) => other.size - one.size);
    let remaining = groups.reduce((sum, { size }) => sum + size, 0) / 2;
    for (const group of groups) {
      if (remaining <= 0) return;
      remaining -= group.size;
      group.moveToList();
    }
  }

  #trackRoom({ topic, event, ref, payload }: Message): void {
    if (event !== "phx_reply") return;
    const isFull = payload.response?.reason === SOCKET_FULL;
    if (this.#abandonedJoins.delete(ref) && !isFull) this.departures++;
    // The application's own channels need room too. phoenix.js repeats their joins.
    const isWaiting = (channel: Channel): boolean => channel.topic === topic && channel.state === "errored";
    if (isFull && Number(ref) > this.#roomRef && this.socket.channels.some(isWaiting)) this.makeRoom(this.departures);
  }

  #disconnect(): void {
    const conn = this.#socket?.conn;
    // phoenix.js would keep it open until its buffer is empty, and send the next user's joins over it.
    conn?.close();
    this.#socket?.disconnect();
    // The package ws would keep Node.js running for 30 s if the server does not answer.
    if (conn?.terminate) (setTimeout(() => conn.terminate?.(), CLOSE_TIMEOUT_MS) as unknown as { unref?(): void }).unref?.();
  }

  #create(): Socket & Internals {
    const transport = this.#transport ?? globalThis.WebSocket;
    if (!transport) throw new TickwireError("no_transport", "WebSocket is missing. Set the option transport.");
    const socket = new Socket(this.http.url(this.#path).replace(/^http/, "ws"), {
      transport,
      params: () => (this.#sentToken && this.socket.transport === Polling ? { tickwire_client: this.#name } : {}),
      // The heartbeats of phoenix.js would close a socket that is slow but works.
      heartbeatIntervalMs: TIMER_MAX_MS,
      reconnectAfterMs: backoffMs,
      rejoinAfterMs: backoffMs,
      // Only the unused fallback of phoenix.js needs storage, and a sandboxed iframe throws on access to the real one.
      sessionStorage: {},
    } as unknown as Partial<SocketConnectOption>);
    const connect = socket.connect.bind(socket);
    const disconnect = socket.disconnect.bind(socket);
    // phoenix.js calls this for each reconnect too, and cannot wait for a token itself.
    socket.connect = () => void this.#dial(connect, transport);
    socket.disconnect = (...values) => {
      this.#attempt++;
      this.#isWanted = false;
      this.#problem = undefined;
      this.#clearTimers();
      disconnect(...values);
    };
    // phoenix.js does not reconnect in a hidden tab, and the server would forget its missed trades.
    Object.defineProperty(socket, "pageHidden", { value: false });
    // As with the client, this keeps Vue from wrapping the socket and its transport in proxies.
    Object.defineProperty(socket, Symbol.toStringTag, { value: "Socket" });
    socket.onOpen(() => this.#opened());
    socket.onClose((event) => {
      // The joins of the groups would exceed the server's rate again on the next socket.
      if (event?.reason === MESSAGE_RATE) {
        this.#moveLargestGroups();
        this.#closeLingering();
      }
      void this.#closed(event?.code);
    });
    socket.onMessage((message) => {
      this.heartbeat?.heard();
      this.#trackRoom(message as Message);
      // A new token needs a joined channel, so it may have waited for this message.
      this.#sendToken();
    });
    return socket as Socket & Internals;
  }

  async #dial(connect: () => void, transport: Transport): Promise<void> {
    if (this.#isWanted && this.socket.isConnected()) return;
    const attempt = ++this.#attempt;
    this.#isWanted = true;
    if (this.isOverLimit) return this.#report(SESSION_LIMIT);
    globalThis.addEventListener?.("offline", this.#networkChanged);
    globalThis.addEventListener?.("online", this.#networkChanged);
    for (let tries = 1; !(await this.#renewToken()); tries++) {
      await backOff(tries);
      if (attempt !== this.#attempt) return;
    }
    if (attempt !== this.#attempt) return;
    // The fallback of phoenix.js would also follow a mere outage, and never return to WebSockets.
    const isBlocked = this.#failures >= FAILURES_BEFORE_POLLING;
    this.socket.transport = isBlocked ? Polling : withClientName(transport, this.#name);
    if (isBlocked) this.#failures = 0;
    this.#hasOpened = false;
    // The previous socket can still have been ended while this dial waited for its token.
    this.isOverLimit = false;
    this.#sentToken = this.http.token.text;
    // A parameter would be part of the address, and so appear in the logs of proxies.
    this.socket.authToken = this.#sentToken ? () => this.#sentToken : undefined;
    clearTimeout(this.#dialTimer);
    this.#dialTimer = setTimeout(() => this.socket.conn?.close(), DIAL_TIMEOUT_MS);
    try {
      connect();
    } catch (error) {
      // For example, a page from https may not use ws.
      this.#report(new TickwireError("socket_failed", String(error)));
    }
  }

  #clearTimers(): void {
    clearTimeout(this.#dialTimer);
    clearTimeout(this.#tokenTimer);
    this.heartbeat?.stop();
  }

  #opened(): void {
    this.#clearTimers();
    this.heartbeat = new Heartbeat(this);
    this.tooManyTopics = Infinity;
    this.#abandonedJoins.clear();
    this.#hasOpened = true;
    this.#failures = 0;
    this.#problem = undefined;
    this.#scheduleToken(0);
    this.#retryRefused();
  }

  #retryRefused(): void {
    for (const follower of this.#followers) follower.retry();
  }

  async #closed(code: number): Promise<void> {
    this.#clearTimers();
    this.isOverLimit ||= code === LIMIT_CLOSE_CODE;
    if (this.isOverLimit) return this.#report(SESSION_LIMIT);
    if (this.#hasOpened || !this.#isWanted) return;
    const token = this.#sentToken;
    const attempt = this.#attempt;
    // Browsers hide why an upgrade has failed. A request gets the reason.
    const error = await this.http.get("/v1/symbols", { limit: 1 }).then(
      () => new TickwireError("socket_failed", "Cannot open the socket. Check the option socketPath, proxies and the server's setting origins."),
      (error: TickwireError) => error,
    );
    if (error.code === "socket_failed" && attempt === this.#attempt) this.#failures++;
    const hasBetterToken = error.code === "socket_failed" && token !== this.http.token.text;
    if (!hasBetterToken) this.#report(error);
  }

  #report(error: TickwireError): void {
    if (!this.#isWanted || this.socket.isConnected()) return;
    this.#problem = error;
    for (const follower of this.#followers) follower.interrupt(error);
  }

  async #renewToken(): Promise<boolean> {
    const token = this.http.token;
    try {
      await token.get();
      return true;
    } catch (error) {
      if (token === this.http.token) this.#report(error as TickwireError);
      return false;
    }
  }

  #scheduleToken(failures: number): void {
    clearTimeout(this.#tokenTimer);
    const token = this.http.token;
    if (!token.isRenewable || !this.#isWanted || !this.socket.isConnected()) return;
    this.#tokenTimer = setTimeout(async () => {
      const isRenewed = await this.#renewToken();
      this.#sendToken();
      this.#scheduleToken(isRenewed ? 0 : failures + 1);
    }, failures > 0 ? backoffMs(failures) : Math.min(token.dueAt - Date.now(), TIMER_MAX_MS));
  }

  #sendToken(): void {
    const text = this.http.token.text;
    if (text === this.#sentToken || !this.socket.isConnected()) return;
    const channel = this.socket.channels.find((channel) => channel.state === "joined");
    if (!channel && this.socket.channels.find((channel) => channel.state === "joining")) return;
    this.#sentToken = text;
    // Without a joined channel, only a new socket can bring the token.
    if (!channel) this.socket.conn?.close();
    else channel.push("access_token", { access_token: text }).receive("ok", () => this.#retryRefused()).receive("error", () => this.socket.conn?.close());
  }
}
