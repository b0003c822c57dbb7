/** The theme: light or dark. It follows the system until the user selects one, which is stored. */

const KEY = "tickwire.theme";

type Theme = "light" | "dark";

function stored(): Theme | null {
  try {
    const value = localStorage.getItem(KEY);
    return value === "light" || value === "dark" ? value : null;
  } catch {
    // Storage may be disabled. Then the selection lasts until the page is closed.
    return null;
  }
}

function effective(): Theme {
  const chosen = document.documentElement.dataset.theme;
  if (chosen === "light" || chosen === "dark") return chosen;
  return matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light";
}

/** Calls `changed` after each change of the theme. */
export function bindTheme(toggle: HTMLButtonElement, changed: () => void): void {
  const label = (): void => {
    toggle.setAttribute("aria-label", `Switch to the ${effective() === "dark" ? "light" : "dark"} theme`);
  };
  const chosen = stored();
  if (chosen !== null) document.documentElement.dataset.theme = chosen;
  label();
  matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => {
    label();
    changed();
  });
  toggle.addEventListener("click", () => {
    const theme: Theme = effective() === "dark" ? "light" : "dark";
    document.documentElement.dataset.theme = theme;
    label();
    changed();
    try {
      localStorage.setItem(KEY, theme);
    } catch {
      // See `stored`.
    }
  });
}
