// The events of one joined topic, recorded in the same way for every library.

/** A reply with an error, or a missing reply. */
export class Refused extends Error {
  constructor(status, response) {
    super(`${status}: ${JSON.stringify(response)}`);
    this.status = status;
    this.response = response;
  }
}

export class Topic {
  /** The replies to successful joins, in order. */
  joins = [];
  /** The messages of the topic: `{ event, payload }`, in order. */
  messages = [];
  /** The numbers of `phx_error` and `phx_close` events, and of lost connections. */
  errors = 0;
  closes = 0;
  /** The presence keys that have left completely, if the library reports them. */
  gone = [];
  /** @type {Set<{ join(reply: object, asked?: object): void, message(event: string, payload: unknown): void }>} */
  observers = new Set();

  /** @param {object} [asked] the `since` parameter of this join, if the client keeps the position itself */
  joined(reply, asked) {
    this.joins.push(reply);
    for (const observer of this.observers) observer.join?.(reply, asked);
  }

  received(event, payload) {
    this.messages.push({ event, payload });
    for (const observer of this.observers) observer.message?.(event, payload);
  }

  /** The payloads of one event. */
  of(event) {
    return this.messages.filter((message) => message.event === event).map(({ payload }) => payload);
  }
}
