/** Topics whose reply and whose one event have the whole value. */

import type { Connection } from "./connection.js";
import type { Live, Status } from "./live.js";
import { Topic } from "./topic.js";
import type { Book } from "./wire.js";

export class ViewTopic<T> extends Topic<T> {
  protected readonly events: readonly string[];

  constructor(connection: Connection, name: string, event: string, ticker?: Live<unknown>) {
    super(connection, name, ticker);
    this.events = [event];
  }

  protected accepts(_reply: object): boolean {
    return true;
  }

  protected receive(_: string, value: T): void {
    this.value = value;
  }
}

export class BookTopic extends ViewTopic<Book> {
  protected override accepts(reply: object): boolean {
    return "bids" in reply;
  }

  protected override freshness(): [Status] {
    return [this.value?.status === "ok" ? "live" : "stale"];
  }
}
