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

/** Formats a percentage with its sign, so that the direction does not depend on colours. */
export function formatPercent(percent: number): string {
  const rounded = percent.toFixed(3);
  if (Number(rounded) === 0) return "0.000%";
  return percent > 0 ? `+${rounded}%` : rounded.replace("-", "−") + "%";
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
