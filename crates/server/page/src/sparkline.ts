/** A small line chart of the recent mid prices. Floating-point numbers are exact enough for it. */

const SVG = "http://www.w3.org/2000/svg";

/** The largest number of points, about one for every two pixels. */
const POINTS_MAX = 64;

/** So many points fill the width. Further ones move closer together. */
const PLACES_MIN = 12;

/** Prices within this time share a point, so that the line of a busy symbol covers enough time. */
const POINT_MS = 250;

const WIDTH = 120;
const HEIGHT = 28;
/** Space for the stroke and the last dot. */
const MARGIN = 3;

/** The recent prices of a symbol. When it is full, the oldest point is removed. */
export class History {
  readonly #points: number[] = [];
  #pointStartMs = Number.NEGATIVE_INFINITY;

  add(price: number, nowMs: number): void {
    if (nowMs - this.#pointStartMs < POINT_MS) {
      this.#points[this.#points.length - 1] = price;
      return;
    }
    this.#pointStartMs = nowMs;
    this.#points.push(price);
    if (this.#points.length > POINTS_MAX) this.#points.shift();
  }

  /**
   * The points of the line in the coordinates of the drawing, aligned to the right. If all prices are equal, the line
   * is in the middle.
   */
  path(): { readonly x: number; readonly y: number }[] {
    const low = Math.min(...this.#points);
    const span = Math.max(...this.#points) - low;
    const places = Math.max(this.#points.length, PLACES_MIN);
    const step = (WIDTH - 2 * MARGIN) / (places - 1);
    const first = places - this.#points.length;
    return this.#points.map((price, index) => ({
      x: MARGIN + (first + index) * step,
      y: span === 0 ? HEIGHT / 2 : MARGIN + (1 - (price - low) / span) * (HEIGHT - 2 * MARGIN),
    }));
  }
}

function svg(tag: string, name: string): SVGElement {
  const element = document.createElementNS(SVG, tag);
  element.setAttribute("class", name);
  return element;
}

/** The SVG element. Its colour tells whether the line ends above or below its start. */
export class Sparkline {
  readonly element = svg("svg", "spark");
  readonly #area = svg("path", "spark-area");
  readonly #line = svg("path", "spark-line");
  readonly #dot = svg("circle", "spark-dot");

  constructor() {
    this.element.setAttribute("viewBox", `0 0 ${WIDTH} ${HEIGHT}`);
    this.element.setAttribute("preserveAspectRatio", "xMaxYMid meet");
    this.element.setAttribute("aria-hidden", "true");
    this.#dot.setAttribute("r", "2");
    this.element.append(this.#area, this.#line, this.#dot);
  }

  draw(history: History): void {
    const path = history.path();
    const last = path.at(-1);
    const first = path[0];
    if (last === undefined || first === undefined) return;
    const line = `M${path.map(({ x, y }) => `${x.toFixed(1)} ${y.toFixed(1)}`).join("L")}`;
    this.element.dataset.trend = last.y < first.y ? "up" : last.y > first.y ? "down" : "flat";
    this.#line.setAttribute("d", line);
    this.#area.setAttribute("d", `${line}V${HEIGHT}H${first.x.toFixed(1)}Z`);
    this.#dot.setAttribute("cx", last.x.toFixed(1));
    this.#dot.setAttribute("cy", last.y.toFixed(1));
  }
}
