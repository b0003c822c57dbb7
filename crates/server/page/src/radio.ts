/** The buttons for the length of a candle. The Tab key stops at one of them, and the arrow keys choose among them. */

import { INTERVALS, type Interval } from "./chart/bars";

export class IntervalButtons {
  private readonly buttons: readonly HTMLButtonElement[];

  /** Calls `chosen` when the user chooses an interval. */
  constructor(group: HTMLElement, chosen: (interval: Interval) => void) {
    this.buttons = INTERVALS.map((interval) => {
      const button = document.createElement("button");
      button.type = "button";
      button.value = button.textContent = interval;
      button.dataset.testid = `interval-${interval}`;
      button.setAttribute("role", "radio");
      button.addEventListener("click", () => chosen(interval));
      // A click leaves the focus where it is. On this button, the arrow keys would stop moving through rows and candles.
      button.addEventListener("mousedown", (event) => event.preventDefault());
      return button;
    });
    group.append(...this.buttons);
    group.addEventListener("keydown", (event) => this.onKey(event));
  }

  /** Marks the interval of the chart. */
  mark(interval: Interval | undefined): void {
    for (const button of this.buttons) {
      const isChosen = button.value === interval;
      button.setAttribute("aria-checked", String(isChosen));
      button.tabIndex = isChosen ? 0 : -1;
    }
  }

  private onKey(event: KeyboardEvent): void {
    if (event.altKey || event.ctrlKey || event.metaKey) return;
    const step = { ArrowLeft: -1, ArrowUp: -1, ArrowRight: 1, ArrowDown: 1 }[event.key];
    if (step === undefined) return;
    event.preventDefault();
    // The server may not have bars of every interval.
    const offered = this.buttons.filter((button) => !button.hidden);
    const next = offered[offered.findIndex((button) => button === event.target) + step];
    next?.focus();
    next?.click();
  }
}
