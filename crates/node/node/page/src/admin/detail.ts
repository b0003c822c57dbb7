/** All values of a row, and the messages of a socket or topic as they pass. */

import { PortError, type AdminPort, type Column, type Passed, type Row } from "./port";
import { formatClock, formatValue, identity } from "./values";

const MESSAGES_MAX = 100;

export interface DetailElements {
  readonly section: HTMLElement;
  readonly title: HTMLElement;
  readonly values: HTMLElement;
  readonly disconnect: HTMLButtonElement;
  readonly messagesPart: HTMLElement;
  readonly messagesState: HTMLElement;
  readonly messages: HTMLElement;
  readonly confirm: HTMLDialogElement;
  readonly question: HTMLElement;
}

export class Detail {
  private readonly elements: DetailElements;
  private readonly port: AdminPort;
  private readonly report: (text: string) => void;
  private running = new AbortController();
  private row: Row = {};
  /** What had the focus before. */
  private before: HTMLElement | null = null;

  constructor(elements: DetailElements, port: AdminPort, report: (text: string) => void) {
    this.elements = elements;
    this.port = port;
    this.report = report;
    elements.disconnect.addEventListener("click", () => {
      const names = [this.row.user, this.row.address].filter((name) => name !== undefined);
      elements.question.textContent = `Disconnect ${names.join(" at ")} from ${String(this.row.node)}?`;
      elements.confirm.returnValue = "no";
      elements.confirm.showModal();
    });
    elements.confirm.addEventListener("close", () => {
      if (elements.confirm.returnValue === "yes") void this.disconnect();
    });
  }

  get isOpen(): boolean {
    return !this.elements.section.hidden;
  }

  open(row: Row, columns: readonly Column[]): void {
    const { section, title, disconnect, messagesPart, messages } = this.elements;
    this.running.abort();
    this.running = new AbortController();
    if (section.hidden) this.before = document.activeElement as HTMLElement | null;
    title.textContent = nameOf(row);
    this.fill(row, columns);
    disconnect.hidden = row.socket === undefined;
    const topics = topicsOf(row);
    messages.replaceChildren();
    messagesPart.hidden = topics.length === 0;
    section.hidden = false;
    section.focus();
    if (topics.length > 0) void this.follow(topics, this.running.signal);
  }

  /** Shows newer values of the same row. */
  refresh(rows: readonly Row[], columns: readonly Column[]): void {
    const row = this.isOpen ? rows.find((row) => identity(row) === identity(this.row)) : undefined;
    if (row !== undefined) this.fill(row, columns);
  }

  private fill(row: Row, columns: readonly Column[]): void {
    this.row = row;
    const others = Object.keys(row).filter((key) => !columns.some((column) => column.key === key));
    const all = [...columns, ...others.map((key): Column => ({ key, title: key.replaceAll("_", " "), unit: "text" }))];
    const shown = all.filter(({ key }) => row[key] !== undefined);
    this.elements.values.replaceChildren(
      ...shown.map((column) => {
        const part = document.createElement("div");
        const [name, value] = [document.createElement("dt"), document.createElement("dd")];
        name.textContent = column.title;
        value.textContent = formatValue(column, row);
        part.append(name, value);
        return part;
      }),
    );
  }

  close(): void {
    this.running.abort();
    this.elements.section.hidden = true;
    this.before?.focus();
  }

  private async follow(topics: readonly string[], signal: AbortSignal): Promise<void> {
    const { messagesState } = this.elements;
    const more = Number(this.row.joins ?? 0) - topics.length;
    messagesState.textContent = `as they pass, for a minute${more > 0 ? `, without ${more} other topics` : ""}`;
    try {
      await this.port.messages(topics, signal, (message) => this.pass(message));
      messagesState.textContent = "ended after a minute; open the row again for more";
    } catch (error) {
      if (!signal.aborted) messagesState.textContent = error instanceof PortError ? error.message : "The node cannot be reached.";
    }
  }

  private pass({ at, topic, event, text, leftOut }: Passed): void {
    const { messages } = this.elements;
    const line = document.createElement("li");
    const skipped = leftOut > 0 ? ` (+${leftOut} not shown)` : "";
    line.textContent = `${formatClock(at)} ${topic} ${event}${skipped} ${text}`;
    messages.prepend(line);
    if (messages.childElementCount > MESSAGES_MAX) messages.lastElementChild!.remove();
  }

  private async disconnect(): Promise<void> {
    try {
      await this.port.disconnect(String(this.row.node), String(this.row.socket));
      this.report(`Disconnected ${nameOf(this.row)}.`);
      this.close();
    } catch (error) {
      this.report(error instanceof PortError ? error.message : "The node cannot be reached.");
    }
  }
}

/** The topics of a socket that the node lists, or the topic of the row. */
function topicsOf(row: Row): string[] {
  return [row.topic, ...(Array.isArray(row.topics) ? row.topics : [])].filter((topic) => typeof topic === "string");
}

/** What a row is about. */
function nameOf(row: Row): string {
  const names = [row.topic, row.user, row.address, row.part, row.feed, row.queue, row.thread, row.event, row.node];
  return String(names.find((name) => typeof name === "string" && name !== "") ?? "");
}
