// The responses to one request, recorded in the same way for every client.
import { EventEmitter, once } from "node:events";

/** How long a test waits for a response that must come. On a full machine, a client in Java can need half a minute to start. */
const WAIT_MS = 60_000;

export class Responses {
  /** Each has at least `{ code, topic, payload }`. Those after the first one are notifications. */
  all = [];
  #events = new EventEmitter();

  /** @param {() => string} describe returns the request and what else explains a missing response */
  constructor(describe) { this.describe = describe; }

  add(response) {
    this.all.push(response);
    this.#events.emit("added");
  }

  /** Waits until `check` returns a truthy value for the list of responses, and returns that. */
  async until(check) {
    const abort = new AbortController();
    const timer = setTimeout(() => abort.abort(), WAIT_MS);
    try {
      while (!check(this.all)) await once(this.#events, "added", { signal: abort.signal });
      return check(this.all);
    } catch (cause) {
      const seen = this.all.slice(-10).map(({ code, topic, payload }) => `${code} ${topic} ${payload.slice(0, 200)} (${payload.length} bytes)`);
      throw new Error(`a response is missing: ${this.describe()}\n${seen.join("\n")}`, { cause });
    } finally {
      clearTimeout(timer);
    }
  }

  lastCode() { return this.all.at(-1)?.code; }

  first() { return this.until((all) => all[0]); }

  /** Waits for so many notifications, and returns all that are there. */
  notifications(count = 1) { return this.until((all) => all.length > count && all.slice(1)); }

  async payloads(count = 1) { return (await this.notifications(count)).map(({ payload }) => payload); }
}
