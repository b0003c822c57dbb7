/** Reads the colours of the page for the chart, which draws on a canvas and only knows `rgba()`. */

/** The names of the custom properties in `styles.css`. */
const NAMES = ["surface", "line", "edge", "ink", "soft", "faint", "accent", "up", "down"] as const;

export type Colours = Readonly<Record<(typeof NAMES)[number], string>>;

export function readColours(): Colours {
  const probe = document.createElement("span");
  document.body.append(probe);
  const canvas = document.createElement("canvas");
  canvas.width = canvas.height = 1;
  const context = canvas.getContext("2d", { willReadFrequently: true });
  const read = (name: string): string => {
    // The browser converts `light-dark()` and `oklch()`: the first when it computes the style, the second when it draws.
    probe.style.color = `var(--${name})`;
    if (context === null) return "gray";
    context.fillStyle = getComputedStyle(probe).color;
    context.fillRect(0, 0, 1, 1);
    const [red, green, blue] = context.getImageData(0, 0, 1, 1).data;
    return `rgb(${red}, ${green}, ${blue})`;
  };
  const colours = Object.fromEntries(NAMES.map((name) => [name, read(name)])) as Colours;
  probe.remove();
  return colours;
}
