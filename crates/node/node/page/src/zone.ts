/** Times on the clocks of a zone. Times are seconds since 1970. */

const DAY = 86_400;

/** The most days whose offsets a zone remembers. */
const OFFSETS_MAX = 20_000;

const zones = new Map<string | undefined, Zone>();

export class Zone {
  readonly #offsetFormat: Intl.DateTimeFormat;
  readonly #labelFormat: Intl.DateTimeFormat;
  /** By midnight UTC. `Intl` is too slow to ask it for each candle. */
  readonly #offsets = new Map<number, number>();

  constructor(timeZone: string | undefined) {
    this.#offsetFormat = new Intl.DateTimeFormat("en", { timeZone, timeZoneName: "longOffset" });
    this.#labelFormat = new Intl.DateTimeFormat("en", { timeZone, timeZoneName: "short" });
  }

  /** The time at which a clock in UTC shows what the clocks of this zone show at `time`. */
  shift(time: number): number {
    const midnight = Math.floor(time / DAY) * DAY;
    const offset = this.#rememberedOffset(midnight);
    return time + (offset === this.#rememberedOffset(midnight + DAY) ? offset : this.#offset(time));
  }

  /** Such as `2024-05-01`. */
  date(time: number): string {
    return this.#iso(time).slice(0, 10);
  }

  /** Such as `09:30:00`. */
  clock(time: number): string {
    return this.#iso(time).slice(11, 19);
  }

  /** Such as `EDT` or `GMT+8`. */
  label(time: number): string {
    return this.#labelFormat.format(time * 1000).replace(/.*\s/, "");
  }

  /** Such as `2024-05-01 09:30 EDT`. */
  describe(time: number, hasSeconds = false): string {
    return `${this.date(time)} ${this.clock(time).slice(0, hasSeconds ? 8 : 5)} ${this.label(time)}`;
  }

  #iso(time: number): string {
    return new Date(this.shift(time) * 1000).toISOString();
  }

  #offset(time: number): number {
    const [, sign, hours = 0, minutes = 0] = /GMT(.)(\d+):(\d+)/.exec(this.#offsetFormat.format(time * 1000)) ?? [];
    return (Number(hours) * 60 + Number(minutes)) * (sign === "+" ? 60 : -60);
  }

  #rememberedOffset(midnight: number): number {
    if (this.#offsets.size > OFFSETS_MAX) this.#offsets.clear();
    const offset = this.#offsets.get(midnight) ?? this.#offset(midnight);
    this.#offsets.set(midnight, offset);
    return offset;
  }
}

export const UTC = new Zone("UTC");

/** The zone of this name, or the reader's without one. It is UTC if the browser does not know the name. */
export function zoneNamed(name?: string): Zone {
  try {
    if (!zones.has(name)) zones.set(name, new Zone(name));
  } catch {
    zones.set(name, UTC);
  }
  return zones.get(name) ?? UTC;
}
