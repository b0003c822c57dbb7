/**
 * Measures how far one open socket is behind the server.
 *
 * The server queues the reply to a heartbeat behind all data. So when a reply arrives, the program has seen everything that the server had when the
 * heartbeat was sent, whether the data waited in the server, in the network or in the program itself.
 */

import { nowMs } from "./clock.js";
import type { Connection } from "./connection.js";

const INTERVAL_MS = 1000;
const LATE_MS = 3000;
/** With a longer round trip, the socket would be late again before the next reply. */
const RECOVERED_MS = LATE_MS - INTERVAL_MS;
/** A socket is dead after this many heartbeats without any message. Counting them, and not seconds, excuses a program that was suspended. */
const SILENT_MAX = 10;
/** A socket that delivers data is kept until this many replies are outstanding. */
const UNANSWERED_MAX = 120;

export class Heartbeat {
  readonly #connection: Connection;
  #sentAtMs = nowMs();
  /** When the newest answered heartbeat was sent. */
  #confirmedAtMs = this.#sentAtMs;
  #roundTripMs = 0;
  #silent = 0;
  #unanswered = 0;
  #isLate = false;
  #isStopped = false;
  #timer: ReturnType<typeof setTimeout> | undefined;

  constructor(connection: Connection) {
    this.#connection = connection;
    this.#send();
  }

  /** It reads the clock, because timers do not run on time in a program that is busy or hidden. */
  isLate(): boolean {
    if (!this.#isLate && nowMs() - this.#confirmedAtMs > LATE_MS) {
      this.#isLate = true;
      // The caller may be rendering, and must not run listeners.
      queueMicrotask(() => {
        this.#tick();
        this.#connection.publish();
      });
    }
    return this.#isLate;
  }

  /** Estimates when the server sent the message that is arriving now. */
  originMs(): number {
    return Math.min(nowMs() - this.#roundTripMs, this.#confirmedAtMs + INTERVAL_MS);
  }

  /** Any message has arrived. */
  heard(): void {
    this.#silent = 0;
    this.#tick();
  }

  stop(): void {
    this.#isStopped = true;
    clearTimeout(this.#timer);
  }

  #tick(): void {
    if (nowMs() - this.#sentAtMs >= INTERVAL_MS) this.#send();
  }

  #send(): void {
    if (this.#isStopped) return;
    if (++this.#silent > SILENT_MAX || ++this.#unanswered > UNANSWERED_MAX) return this.#connection.reconnect();
    const sentAtMs = nowMs();
    this.#sentAtMs = sentAtMs;
    this.#schedule();
    this.#connection.socket.ping(() => this.#answered(sentAtMs));
    this.isLate();
  }

  #answered(sentAtMs: number): void {
    this.#unanswered -= 1;
    this.#confirmedAtMs = sentAtMs;
    this.#roundTripMs = nowMs() - sentAtMs;
    // A hidden tab runs a long chain of timers once a minute, but a timer that a message has set within a second.
    this.#schedule();
    if (!this.#isLate || this.#roundTripMs > RECOVERED_MS) return;
    this.#isLate = false;
    this.#connection.publish();
  }

  #schedule(): void {
    clearTimeout(this.#timer);
    this.#timer = setTimeout(() => this.#send(), Math.max(0, this.#sentAtMs + INTERVAL_MS - nowMs()));
  }
}
