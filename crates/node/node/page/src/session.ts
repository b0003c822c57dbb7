/** The state of the page's connection, and its button "Test reconnect". */

import type { LiveState, Tickwire } from "@tickwire/client";

export type Connection = "connecting" | "connected" | "delayed" | "reconnecting" | "offline" | "disconnected";

/** How long "Test reconnect" stays disconnected, so that the user sees it and updates are missed. */
const DISCONNECT_PAUSE_MS = 1500;

/** Whether another session of the same user has displaced this one. */
export function isOverLimit(error: LiveState<unknown>["error"]): boolean {
  return error?.code === "session_limit";
}

export interface SessionEvents {
  connection(state: Connection): void;
  /** All channels are going to join again. */
  interrupted(): void;
}

export class Session {
  readonly #socket: Tickwire["socket"];
  readonly #events: SessionEvents;
  #wasConnected = false;

  /** Connects at once. */
  constructor(client: Tickwire, events: SessionEvents) {
    this.#events = events;
    this.#socket = client.socket;
    this.#socket.onOpen(() => {
      if (this.#wasConnected) events.interrupted();
      this.#wasConnected = true;
      this.report();
    });
    this.#socket.onClose(() => this.report());
    this.#socket.onError(() => this.report());
  }

  /** Reports the state again, for example when the browser goes online or offline. */
  report(): void {
    this.#events.connection(this.#state());
  }

  connect(): void {
    this.#socket.connect();
  }

  disconnect(): void {
    this.#socket.disconnect(() => this.report());
  }

  drop(): void {
    this.disconnect();
    setTimeout(() => this.connect(), DISCONNECT_PAUSE_MS);
  }

  #state(): Connection {
    if (globalThis.navigator?.onLine === false) return "offline";
    if (this.#socket.isConnected()) return "connected";
    return this.#wasConnected ? "reconnecting" : "connecting";
  }
}
