/**
 * Connects the page with the `phoenix` client: one socket, and one `ticker` channel per symbol.
 *
 * Join parameters are a function that the client calls for each join. So each join resumes from the last applied
 * update, after a lost connection, a crashed channel or a changed rate.
 */

import { Socket, type Channel, type SocketConnectOption } from "phoenix";
import { parseFeedState, parseSnapshot, parseUpdate } from "./protocol";
import type { FeedState, Position, Snapshot, Update } from "./protocol";

export type Connection = "connecting" | "connected" | "reconnecting" | "offline";

/** At most one update per interval and symbol. `raw` means all updates. */
export type Rate = "raw" | "100ms" | "250ms" | "1s";

export interface SessionEvents {
  /** The position from which a join of `symbol` resumes. */
  position(symbol: string): Position | null;
  connection(state: Connection): void;
  /** All channels are going to join again. */
  interrupted(): void;
  /** A join succeeded. `resuming` is whether it asked for missed updates. */
  joined(symbol: string, snapshot: Snapshot, resuming: boolean): void;
  refused(symbol: string, reason: string): void;
  update(symbol: string, update: Update): void;
  snapshot(symbol: string, snapshot: Snapshot): void;
  feedState(symbol: string, state: FeedState): void;
}

export interface SessionOptions {
  readonly endpoint: string;
  readonly token: string | null;
  readonly rate: Rate;
  /** The WebSocket implementation, where the browser's one does not exist. */
  readonly transport?: SocketConnectOption["transport"];
}

/** The close code of the button "Test reconnect", which distinguishes it from a failure. */
const CLOSED_BY_USER = 4000;

/** How long to wait before reconnecting after "Test reconnect", so that the user sees it and updates are missed. */
const DISCONNECT_PAUSE_MS = 1500;

/**
 * The pauses before reconnecting. The default of the client starts with 10 ms, which is too short if all pages
 * reconnect after a restart.
 */
const RETRY_MS = [250, 500, 1000, 2000, 5000] as const;

/** Half of the pause is random, so that clients do not reconnect at the same time. */
function reconnectDelayMs(tries: number): number {
  const delay = RETRY_MS[Math.min(tries, RETRY_MS.length) - 1] ?? RETRY_MS[0];
  return delay / 2 + (Math.random() * delay) / 2;
}

type Refusal = { reason?: unknown } | undefined;

function reasonOf(reply: Refusal): string {
  return String(reply?.reason ?? "refused");
}

export class Session {
  readonly #socket: Socket;
  readonly #channels = new Map<string, Channel>();
  readonly #events: SessionEvents;
  #rate: Rate;
  #wasConnected = false;
  #dropping = false;

  constructor(options: SessionOptions, events: SessionEvents) {
    this.#events = events;
    this.#rate = options.rate;
    this.#socket = new Socket(options.endpoint, {
      reconnectAfterMs: (tries) => (this.#dropping && tries === 1 ? DISCONNECT_PAUSE_MS : reconnectDelayMs(tries)),
      // A parameter would be part of the URL, and so appear in the logs of proxies.
      ...(options.token === null ? {} : { authToken: options.token }),
      ...(options.transport === undefined ? {} : { transport: options.transport }),
    });
    this.#socket.onOpen(() => this.#opened());
    this.#socket.onClose(() => this.#closed());
    this.#socket.onError(() => this.#closed());
  }

  connect(): void {
    this.report();
    this.#socket.connect();
  }

  /** Reports the state again, for example when the browser goes online or offline. */
  report(): void {
    this.#events.connection(this.#state());
  }

  add(symbol: string): void {
    if (!this.#channels.has(symbol)) this.#join(symbol);
  }

  remove(symbol: string): void {
    this.#channels.get(symbol)?.leave();
    this.#channels.delete(symbol);
  }

  /** A channel for another topic. The caller joins and leaves it. */
  channel(topic: string, params: object): Channel {
    return this.#socket.channel(topic, params);
  }

  /** Follows a topic whose reply and whose `event` have its whole value, until the returned function is called. */
  follow(topic: string, event: string, changed: (value: unknown) => void, refused?: (reason: string) => void): () => void {
    const channel = this.#socket.channel(topic);
    let hasEnded = false;
    const receive = (value: unknown): void => {
      if (!hasEnded) changed(value);
    };
    channel.on(event, receive);
    channel
      .join()
      .receive("ok", receive)
      .receive("error", (reply: Refusal) => {
        if (!hasEnded) refused?.(reasonOf(reply));
      });
    return () => {
      hasEnded = true;
      channel.leave();
    };
  }

  /** Leaves and joins all channels, because `max_rate` is a parameter of a join. */
  setRate(rate: Rate): void {
    if (rate === this.#rate) return;
    this.#rate = rate;
    this.#events.interrupted();
    for (const [symbol, channel] of this.#channels) {
      channel.leave();
      this.#join(symbol);
    }
  }

  /** Closes the connection like a network failure, so that the client reconnects. */
  drop(): void {
    this.#dropping = true;
    // The client documents `conn`, but its type definitions do not contain it.
    const { conn } = this.#socket as unknown as { conn: { close(code: number, reason: string): void } | null };
    conn?.close(CLOSED_BY_USER, "closed by the user");
  }

  disconnect(): void {
    this.#socket.disconnect();
  }

  #state(): Connection {
    // A socket stays open for a minute after the network is gone.
    if (globalThis.navigator?.onLine === false) return "offline";
    if (this.#socket.isConnected()) return "connected";
    return this.#wasConnected ? "reconnecting" : "connecting";
  }

  #opened(): void {
    this.#wasConnected = true;
    this.#dropping = false;
    this.#events.interrupted();
    this.report();
  }

  #closed(): void {
    this.report();
  }

  #join(symbol: string): void {
    const events = this.#events;
    let resuming = false;
    const params = (): object => {
      const since = events.position(symbol);
      resuming = since !== null;
      return { ...(since && { since }), ...(this.#rate !== "raw" && { max_rate: this.#rate }) };
    };
    const channel = this.#socket.channel(`ticker:${symbol}`, params);
    this.#channels.set(symbol, channel);
    // Broadcasts have no join reference. Before the reply to this join, they belong to the previous join, and the reply
    // contains the same updates. After leaving, they are ignored.
    const current = (): boolean => channel.state === "joined" && this.#channels.get(symbol) === channel;
    const on = <T>(event: string, parse: (payload: unknown) => T | null, handle: (value: T) => void): void => {
      channel.on(event, (payload: unknown) => {
        const value = current() ? parse(payload) : null;
        if (value !== null) handle(value);
      });
    };
    on("update", parseUpdate, (update) => events.update(symbol, update));
    on("snapshot", parseSnapshot, (snapshot) => events.snapshot(symbol, snapshot));
    on("status", parseFeedState, (state) => events.feedState(symbol, state));
    channel
      .join()
      .receive("ok", (reply: unknown) => {
        const snapshot = current() ? parseSnapshot(reply) : null;
        if (snapshot !== null) events.joined(symbol, snapshot, resuming);
      })
      .receive("error", (reply: Refusal) => {
        if (this.#channels.get(symbol) === channel) events.refused(symbol, reasonOf(reply));
      });
  }
}
