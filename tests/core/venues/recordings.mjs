// The recorded sessions of venues.
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { gunzipSync } from "node:zlib";

export const WITH_DATA = { skip: !process.env.TICKWIRE_DATA && "TICKWIRE_DATA is not set" };

export const pathOf = (session) => join(process.env.TICKWIRE_DATA, "exchange-ws-raw", `${session}.gz`);

/** The texts that the venue sent. */
export function received(session) {
  const lines = String(gunzipSync(readFileSync(pathOf(session)))).matchAll(/^[\d.]+: (?:b')?(.*?)'?$/gm);
  return [...lines].map(([, text]) => text);
}

/** Parses JSON, with each number as its text. */
export function parseExactly(json) {
  return JSON.parse(json.replace(/"(?:[^"\\]|\\.)*"|(-?\d[\d.eE+-]*)/g, (text, number) => (number ? `"${text}"` : text)));
}

/** A small number without its exponent. */
export const plain = (text) => text.replace(/^(\d)\.?(\d*)e-(\d+)$/i, (_, first, rest, power) => `0.${"0".repeat(power - 1)}${first}${rest}`);

/** The setting with which a live feed takes the age of a recording for a clock difference. */
export const OLD_CLOCK = 'clock_offset_max = "36500d"\n';
