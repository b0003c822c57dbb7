/** Events per second, averaged over the last seconds so that the number is readable. */
export class RateMeter {
  /** The rates of the last seconds, oldest first. Three values are stable and still follow a change. */
  readonly #window: number[] = [0, 0, 0];
  #current = 0;

  add(count: number): void {
    this.#current += count;
  }

  /** Ends an interval of `elapsedMs`, which is about a second. Returns the average rate. */
  tick(elapsedMs: number): number {
    this.#window.shift();
    this.#window.push((this.#current * 1000) / Math.max(elapsedMs, 1));
    this.#current = 0;
    return this.#window.reduce((sum, rate) => sum + rate, 0) / this.#window.length;
  }
}
