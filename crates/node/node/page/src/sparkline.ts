/** A small line chart of the trading day. Floating-point numbers are exact enough for it. */

const SVG = "http://www.w3.org/2000/svg";

/** The largest number of points: a day has 96 quarters of an hour. */
const POINTS_MAX = 128;

const WIDTH = 100;
const HEIGHT = 28;

/** The prices of a day at equal intervals. When it is full, the intervals become twice as long. */
export class History {
  #points: number[];
  #stepMs: number;
  #pointStartMs: number;

  constructor(points: readonly number[], stepMs: number, nowMs: number) {
    this.#points = [...points];
    this.#stepMs = stepMs;
    this.#pointStartMs = nowMs;
  }

  /** Keeps the price if an interval has ended. */
  add(price: number, nowMs: number): void {
    if (nowMs - this.#pointStartMs < this.#stepMs) return;
    this.#pointStartMs = nowMs;
    if (this.#points.push(price) <= POINTS_MAX) return;
    this.#points = this.#points.filter((_, index) => index % 2 === 0);
    this.#stepMs *= 2;
  }

  /**
   * The heights of the line in the drawing, from its top. The line begins and ends with the two prices of the change,
   * so it cannot contradict it. If all prices are equal, it is in the middle.
   */
  heights(from: number, to: number): number[] {
    const prices = [from, ...this.#points, to];
    const high = Math.max(...prices);
    const span = high - Math.min(...prices);
    return prices.map((price) => HEIGHT * (span === 0 ? 0.5 : (high - price) / span));
  }
}

function svg(tag: string, name: string): SVGElement {
  const element = document.createElementNS(SVG, tag);
  element.setAttribute("class", name);
  return element;
}

/** The SVG element: the line, and a dotted one at the price from which the change is measured. */
export class Sparkline {
  readonly element = svg("svg", "spark");
  readonly #area = svg("path", "spark-area");
  readonly #base = svg("path", "spark-base");
  readonly #line = svg("path", "spark-line");

  constructor() {
    this.element.setAttribute("viewBox", `0 0 ${WIDTH} ${HEIGHT}`);
    this.element.setAttribute("preserveAspectRatio", "none");
    this.element.ariaHidden = "true";
    this.element.append(this.#area, this.#base, this.#line);
  }

  draw(heights: readonly number[]): void {
    const step = WIDTH / (heights.length - 1);
    const line = `M${heights.map((height, index) => `${(index * step).toFixed(1)} ${height.toFixed(1)}`).join("L")}`;
    this.#line.setAttribute("d", line);
    this.#area.setAttribute("d", `${line}V${heights[0]}Z`);
    this.#base.setAttribute("d", `M0 ${heights[0]}H${WIDTH}`);
  }
}
