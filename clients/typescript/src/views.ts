/** Topics whose reply and whose one event have the whole value. */

import type { Connection } from "./connection.js";
import type { TickwireError } from "./error.js";
import type { Live, Status } from "./live.js";
import { Topic } from "./topic.js";
import type { Book } from "./wire.js";

export class ViewTopic<T> extends Topic<T> {
  declare protected readonly events: readonly string[];

  constructor(connection: Connection, name: string, event: string, ticker?: Live<unknown>) {
    super(connection, name, ticker);
    this.events = [event];
  }

  protected receive(_: string, value: T): void {
    this.value = value;
  }

  /** A ranking has no ticker, and says itself when all its symbols are stale. */
  protected override freshness(): [Status, (TickwireError | undefined)?] {
    return (this.value as { status?: unknown } | undefined)?.status === "stale" ? ["stale"] : super.freshness();
  }
}

export class BookTopic extends ViewTopic<Book> {
  protected override readonly replyField = "bids";

  protected override freshness(): [Status] {
    return [this.value?.status === "ok" ? "live" : "stale"];
  }
}
