/** Tells which rows are in the window, so that the page joins only their symbols. */

/** Rows this close to the window count too. They are up to date when they appear. */
const MARGIN = "100px";

/** The shortest time between two reports. Rows that pass by faster are never joined. */
const REPORT_MS = 100;

export class Viewport {
  readonly symbols = new Set<string>();
  readonly #observer = new IntersectionObserver((entries) => this.#note(entries), { rootMargin: MARGIN });
  readonly #changed: () => void;
  #isReportPending = false;

  constructor(changed: () => void) {
    this.#changed = changed;
  }

  add(row: HTMLElement): void {
    this.#observer.observe(row);
  }

  remove(row: HTMLElement): void {
    this.#observer.unobserve(row);
    this.#note([...this.#observer.takeRecords(), { target: row, isIntersecting: false }]);
  }

  #note(entries: readonly { target: Element; isIntersecting: boolean }[]): void {
    for (const { target, isIntersecting } of entries) {
      const symbol = (target as HTMLElement).dataset.symbol ?? "";
      if (isIntersecting) this.symbols.add(symbol);
      else this.symbols.delete(symbol);
    }
    if (this.#isReportPending) return;
    this.#isReportPending = true;
    setTimeout(() => {
      this.#isReportPending = false;
      this.#changed();
    }, REPORT_MS);
  }
}
