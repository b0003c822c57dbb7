/** The text to show beside a price with this `delay`, such as "15 min delayed". It is empty for a real-time price. */
export function delayLabel(seconds: number | undefined): string {
  if (!seconds) return "";
  const minutes = Math.floor(seconds / 60);
  const rest = seconds % 60;
  return `${minutes ? `${minutes} min ` : ""}${rest ? `${rest} s ` : ""}delayed`;
}
