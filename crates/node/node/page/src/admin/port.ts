/** Requests to the admin port. */

export type Unit = "text" | "count" | "bytes" | "seconds" | "millis" | "percent" | "time";

export interface Column {
  readonly key: string;
  readonly title: string;
  readonly unit: Unit;
}

export type Row = Readonly<Record<string, unknown>>;

/** Which rows to ask for. */
export interface Question {
  readonly view: string;
  /** `null`: the default of the view. */
  readonly sort: string | null;
  readonly reverse: boolean;
  readonly filter: string;
  /** The name of the only node, or an empty text. */
  readonly node: string;
}

export const UNFILTERED: Question = { view: "nodes", sort: null, reverse: false, filter: "", node: "" };

export interface Answer {
  readonly columns: readonly Column[];
  readonly sort: string;
  readonly sortColumns: readonly string[];
  readonly rows: readonly Row[];
  /** The nodes that did not answer, with the reason. */
  readonly missing: readonly { readonly node: string; readonly reason: string }[];
}

/** A message of a client. */
export interface Passed {
  readonly at: number;
  readonly topic: string;
  readonly event: string;
  readonly text: string;
  /** The number of messages before this one that are not shown. */
  readonly leftOut: number;
}

export class PortError extends Error {
  /** Whether an API key is missing or does not suffice. */
  readonly isDenied: boolean;
  /** Whether a proxy has answered instead of the node. */
  readonly isOutage: boolean;

  constructor(status: number, code: string, message: string) {
    super(message);
    this.isDenied = status === 401 || code === "forbidden";
    this.isOutage = status >= 500 && code === "";
  }
}

/** The most rows of a list. */
export const ROWS_MAX = 200;

/** The most rows that a node returns. */
export const ROWS_MAX_FOR_CHECKS = 1000;

/** How long a node may take. It waits 1.4 s for the other nodes. */
const ANSWER_TIMEOUT_MS = 5000;

const withTimeout = (signal: AbortSignal): AbortSignal => AbortSignal.any([signal, AbortSignal.timeout(ANSWER_TIMEOUT_MS)]);

export class AdminPort {
  /** The API key, without which the node answers no question. */
  key: string | null = null;

  async ask(question: Question, signal: AbortSignal, limit = ROWS_MAX): Promise<Answer> {
    const { view, sort, reverse, filter, node } = question;
    const params = new URLSearchParams({ limit: String(limit), reverse: String(reverse), filter });
    if (sort !== null) params.set("sort", sort);
    if (node !== "") params.set("node", node);
    const response = await this.fetch(`observe/${view}?${params}`, { signal: withTimeout(signal) });
    const body = (await response.json()) as Answer & { sort_columns: string[] };
    return { ...body, sortColumns: body.sort_columns };
  }

  /** Calls `passed` for each message of the topics, until the node ends the list. */
  async messages(topics: readonly string[], signal: AbortSignal, passed: (message: Passed) => void): Promise<void> {
    const params = new URLSearchParams(topics.map((topic) => ["topic", topic]));
    const response = await this.fetch(`observe/messages?${params}`, { signal });
    const reader = response.body!.pipeThrough(new TextDecoderStream()).getReader();
    let rest = "";
    for (let read = await reader.read(); !read.done; read = await reader.read()) {
      const lines = (rest + read.value).split("\n");
      rest = lines.pop() ?? "";
      for (const line of lines) {
        const message = JSON.parse(line) as Passed & { left_out: number };
        passed({ ...message, leftOut: message.left_out });
      }
    }
  }

  async disconnect(node: string, socket: string): Promise<void> {
    await this.fetch(`observe/sockets/${encodeURIComponent(node)}/${encodeURIComponent(socket)}`, { method: "DELETE" });
  }

  /** `path` is relative to the page, which a proxy can serve below a path. */
  private async fetch(path: string, init: RequestInit): Promise<Response> {
    if (this.key === null) throw new PortError(401, "unauthorized", "This request needs an API key.");
    const response = await fetch(path, { ...init, headers: { authorization: `Bearer ${this.key}` } });
    if (response.ok) return response;
    const body = (await response.json().catch(() => null)) as { detail?: string; code?: string } | null;
    throw new PortError(response.status, body?.code ?? "", body?.detail ?? `The node responded with status ${response.status}.`);
  }
}
