/** Finds the elements of `index.html`, and changes them only where needed. */

export function find<T extends HTMLElement>(id: string, kind: new () => T): T {
  const element = document.getElementById(id);
  if (!(element instanceof kind)) throw new TypeError(`the page has no ${kind.name} #${id}`);
  return element;
}

export const findElement = (id: string): HTMLElement => find(id, HTMLElement);

export const findButton = (id: string): HTMLButtonElement => find(id, HTMLButtonElement);

/** Writes only a changed text, because screen readers announce every write. */
export function write(element: Element, text: string): void {
  if (element.textContent !== text) element.textContent = text;
}
