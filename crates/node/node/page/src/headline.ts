/** The price of the chart's symbol, with its change and the figures of its day. */

import { write } from "./elements";
import type { Figures } from "./figures";

/** Fills each `data-figure` of the element. `labels` are those of the symbol's row. */
export function showHeadline(element: HTMLElement, figures?: Figures, labels: readonly Node[] = []): void {
  for (const part of element.querySelectorAll<HTMLElement>("[data-figure]")) {
    write(part, figures?.[part.dataset.figure as keyof Figures] ?? "");
  }
  element.querySelector(".labels")?.replaceChildren(...labels.map((label) => label.cloneNode(true)));
  element.title = figures?.explanation ?? "";
  element.dataset.trend = figures?.direction;
  element.dataset.state = figures?.state;
}
