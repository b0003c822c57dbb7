/** Formats values for display. */

const VOLUME = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 4 });

/** Formats an age in its largest whole unit. */
export function formatAge(ageMs: number): string {
  const seconds = Math.floor(ageMs / 1000);
  if (seconds < 1) return "now";
  if (seconds < 60) return `${seconds} s`;
  if (seconds < 3600) return `${Math.floor(seconds / 60)} min`;
  if (seconds < 86400) return `${Math.floor(seconds / 3600)} h`;
  return `${Math.floor(seconds / 86400)} d`;
}

/** The change in percent. It has no meaning unless the first price is above zero. */
export function percentChange(from: number, to: number): number | undefined {
  return from > 0 ? (100 * (to - from)) / from : undefined;
}

/** Formats a percentage with its sign, so that the direction does not depend on colours. */
export function formatPercent(percent: number, places = 3): string {
  return `${withSign(percent.toFixed(places))}%`;
}

/** Gives a decimal its sign, unless it is zero. */
export function withSign(decimal: string): string {
  const value = Number(decimal);
  return (value > 0 ? "+" : value < 0 ? "−" : "") + decimal.replace("-", "");
}

/** Rounds half up, like the chart. `toFixed` alone rounds the mid price 1.081815 down. */
export function formatPrice(price: number, places: number): string {
  const scale = 10 ** places;
  return (Math.round(price * scale) / scale).toFixed(places);
}

/** Formats an integer with narrow spaces between groups of three digits. */
export function formatCount(count: number): string {
  return Math.round(count).toString().replace(/\B(?=(\d{3})+$)/g, "\u202f");
}

/** Formats a volume with four digits, such as `41.25M` or `0.003125`. */
export function formatVolume(volume: number): string {
  return VOLUME.format(volume);
}

/** Writes a topic as one argument of a command. Topics have no quotation marks. */
export function quoteForShell(topic: string): string {
  return /^[\w.:/-]+$/.test(topic) ? topic : `'${topic}'`;
}
