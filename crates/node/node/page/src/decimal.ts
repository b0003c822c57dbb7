/**
 * Exact arithmetic for prices, which are decimal strings.
 *
 * A price is shown with the digits of the publisher, so it stays a string. Only derived values are computed. The spread
 * is computed without floating-point numbers.
 */

interface Decimal {
  readonly units: bigint;
  /** The number of digits after the decimal point. The value is `units / 10^scale`. */
  readonly scale: number;
}

const PLAIN = /^(-?)(\d+)(?:\.(\d+))?$/;

/** Whether `text` is a number without an exponent, as the server writes them. */
export function isDecimal(text: string): boolean {
  return PLAIN.test(text);
}

function parse(text: string): Decimal {
  const match = PLAIN.exec(text);
  if (match === null) {
    throw new RangeError(`${JSON.stringify(text)} is not a decimal in plain notation, for example "1.0841"`);
  }
  const [, sign = "", whole = "", fraction = ""] = match;
  return { units: BigInt(sign + whole + fraction), scale: fraction.length };
}

function format({ units, scale }: Decimal): string {
  const sign = units < 0n ? "-" : "";
  const digits = (units < 0n ? -units : units).toString().padStart(scale + 1, "0");
  const point = digits.length - scale;
  return sign + digits.slice(0, point) + (scale > 0 ? `.${digits.slice(point)}` : "");
}

/** Both values as integers with the larger of the two scales. */
function align(left: string, right: string): { a: bigint; b: bigint; scale: number } {
  const [l, r] = [parse(left), parse(right)];
  const scale = Math.max(l.scale, r.scale);
  return {
    a: l.units * 10n ** BigInt(scale - l.scale),
    b: r.units * 10n ** BigInt(scale - r.scale),
    scale,
  };
}

/** `left + right`, with the larger of the two scales. */
export function add(left: string, right: string): string {
  const { a, b, scale } = align(left, right);
  return format({ units: a + b, scale });
}

/** `left - right`, with the larger of the two scales. */
export function subtract(left: string, right: string): string {
  const { a, b, scale } = align(left, right);
  return format({ units: a - b, scale });
}

/** Returns -1, 0 or 1 if `left` is less than, equal to or greater than `right`. `1.10` equals `1.1`. */
export function compare(left: string, right: string): -1 | 0 | 1 {
  const { a, b } = align(left, right);
  return a < b ? -1 : a > b ? 1 : 0;
}

/** The number of digits after the decimal point without trailing zeros: 2 for `67123.45000000`. */
export function significantScale(text: string): number {
  const { units, scale } = parse(text);
  let [rest, significant] = [units, scale];
  while (significant > 0 && rest % 10n === 0n) {
    rest /= 10n;
    significant -= 1;
  }
  return significant;
}

/** A price with this many digits is the result of floating-point arithmetic, such as `1.0830412499999998`. */
const NOISY_DIGITS = 15;

/** The number of digits after the decimal point that a price demands of the later prices of its symbol. Noise demands none. */
export function shownScale(text: string): number {
  return withScale(text, 0).replace(/\D/g, "").length >= NOISY_DIGITS ? 0 : significantScale(text);
}

/** The same value with at least `scale` digits after the decimal point. It gets more digits only if it needs them. */
export function withScale(text: string, scale: number): string {
  const wanted = Math.max(scale, significantScale(text));
  const { units, scale: given } = parse(text);
  const shift = 10n ** BigInt(Math.abs(wanted - given));
  return format({ units: wanted >= given ? units * shift : units / shift, scale: wanted });
}
