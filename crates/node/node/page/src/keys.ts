/** Decides which key presses belong to the page, wherever the focus is. */

/** Whether a key is a shortcut: no element has handled it, the user is not typing, and it is not one of the browser. */
export function isShortcut(event: KeyboardEvent): boolean {
  const { target } = event;
  if (event.defaultPrevented || event.altKey || event.ctrlKey || event.metaKey) return false;
  if (target instanceof HTMLInputElement) return false;
  // A list of options needs the keys that move, but no characters.
  return !(target instanceof HTMLSelectElement) || event.key.length === 1;
}
