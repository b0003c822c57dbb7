/** The rows of a list. Cells are changed in place, so that the selection and the focus stay. */

import type { Answer, Row } from "./port";
import { formatValue, identity, needsAttention } from "./values";

export interface TableEvents {
  sorted(column: string): void;
  opened(row: Row): void;
}

export class Table {
  private readonly head: HTMLElement;
  private readonly body: HTMLElement;
  private readonly events: TableEvents;
  private rows: readonly Row[] = [];
  /** The columns for which the cells exist. */
  private shape = "";

  constructor(head: HTMLElement, body: HTMLElement, events: TableEvents) {
    this.head = head;
    this.body = body;
    this.events = events;
    body.addEventListener("click", ({ target }) => this.open(target));
    body.addEventListener("keydown", (event) => {
      if (event.key !== "Enter" || event.target instanceof HTMLButtonElement) return;
      event.preventDefault();
      this.open(event.target);
    });
  }

  show({ columns, rows, sort, sortColumns }: Answer, reverse: boolean): void {
    const shape = columns.map(({ key }) => key).join();
    if (shape !== this.shape) this.body.replaceChildren();
    this.shape = shape;
    // The focus stays on its row, wherever that is now.
    const before = this.rows[[...this.body.children].indexOf(document.activeElement!)];
    this.rows = rows;
    const heads = columns.map(({ key, title, unit }) => {
      const head = document.createElement("th");
      head.scope = "col";
      head.dataset.unit = unit;
      if (key === sort) head.ariaSort = (unit === "text") === reverse ? "descending" : "ascending";
      if (key === sort && unit !== "text") head.ariaSort = reverse ? "ascending" : "descending";
      if (!sortColumns.includes(key)) {
        head.textContent = title;
        return head;
      }
      const button = document.createElement("button");
      button.type = "button";
      button.textContent = title;
      button.dataset.column = key;
      button.addEventListener("click", () => this.events.sorted(key));
      head.append(button);
      return head;
    });
    const focused = this.head.contains(document.activeElement) ? (document.activeElement as HTMLElement).dataset.column : undefined;
    this.head.replaceChildren(...heads);
    if (focused !== undefined) this.head.querySelector<HTMLElement>(`[data-column="${focused}"]`)?.focus();
    while (this.body.childElementCount > rows.length) this.body.lastElementChild!.remove();
    while (this.body.childElementCount < rows.length) this.body.append(emptyRow(columns.length));
    rows.forEach((row, index) => {
      const { children: cells, classList } = this.body.children[index]!;
      classList.toggle("attention", needsAttention(row));
      columns.forEach((column, place) => {
        const cell = cells[place] as HTMLElement;
        const text = formatValue(column, row);
        if (cell.textContent !== text) cell.textContent = text;
        cell.dataset.unit = column.unit;
      });
    });
    const index = before === undefined ? -1 : rows.findIndex((row) => identity(row) === identity(before));
    if (index >= 0) (this.body.children[index] as HTMLElement).focus({ preventScroll: true });
  }

  /** Moves the focus to another row. */
  move(distance: number): void {
    const rows = [...this.body.children] as HTMLElement[];
    const focused = rows.indexOf(document.activeElement as HTMLElement);
    rows[Math.max(0, Math.min(focused + distance, rows.length - 1))]?.focus();
  }

  private open(target: EventTarget | null): void {
    const row = (target as HTMLElement).closest("tr");
    const found = row === null ? undefined : this.rows[[...this.body.children].indexOf(row)];
    if (found !== undefined) this.events.opened(found);
  }
}

function emptyRow(cells: number): HTMLElement {
  const row = document.createElement("tr");
  row.tabIndex = -1;
  row.append(...Array.from({ length: cells }, () => document.createElement("td")));
  return row;
}
