// Numbers as text. Each function shows a dash for an unknown value.

/** @typedef {(value: number | null | undefined) => string} Format */

const UNKNOWN = "–";
const threeDigits = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 });
const whole = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });

/**
 * @param {[size: number, suffix: string][]} units In descending order.
 * @returns {Format}
 */
function scaled(units) {
  return (value) => {
    if (value === null || value === undefined) {
      return UNKNOWN;
    }
    // A value that rounds up to the next unit uses that unit.
    const [size, suffix] = units.find(([size]) => value >= size * 0.9995) ??
      units.at(-1) ?? [1, ""];
    return threeDigits.format(value / size) + suffix;
  };
}

/** @param {string} suffix */
function byteUnits(suffix) {
  const prefixes = ["Ti", "Gi", "Mi", "Ki", ""];
  return scaled(prefixes.map((prefix, index) => [1024 ** (4 - index), ` ${prefix}B${suffix}`]));
}

export const bytes = byteUnits("");
export const byteRate = byteUnits("/s");

export const rate = scaled([
  [1e6, "M/s"],
  [1e3, "k/s"],
  [1, "/s"],
]);

/** Takes milliseconds. */
export const duration = scaled([
  [86_400_000, " d"],
  [3_600_000, " h"],
  [60_000, " min"],
  [1000, " s"],
  [1, " ms"],
  [0.001, " µs"],
]);

/** @type {Format} */
export const count = (value) => (typeof value === "number" ? whole.format(value) : UNKNOWN);

/** @type {Format} */
export const percent = (share) => (typeof share === "number" ? `${count(share * 100)}%` : UNKNOWN);

/**
 * In whole units: `5 min`.
 * @param {number} ms
 */
export const roughDuration = (ms) => duration(ms).replace(/\.\d+/, "");

/**
 * Takes milliseconds. Brokers count an idle consumer only every ten seconds.
 * @type {Format}
 */
export const ago = (ms) =>
  typeof ms !== "number" ? UNKNOWN : ms < 15_000 ? "now" : `${roughDuration(ms)} ago`;

/** @param {number} epochMs */
export const clock = (epochMs) => new Date(epochMs).toLocaleTimeString("en-GB");

/** @param {number} ms */
export const seconds = (ms) => `${count(ms / 1000)} s`;

/**
 * Local time as `2026-01-31 23:59:59`. A producer may send any timestamp.
 * @param {number} epochMs
 */
export function dateTime(epochMs) {
  const date = new Date(epochMs);
  return date.getTime() >= 0 ? date.toLocaleString("sv-SE") : `${epochMs}`;
}

/**
 * A record's time, with its milliseconds.
 * @param {number} epochMs
 */
export function timestamp(epochMs) {
  const isDate = new Date(epochMs).getTime() >= 0;
  return isDate ? `${dateTime(epochMs)}.${`${epochMs % 1000}`.padStart(3, "0")}` : `${epochMs}`;
}

/**
 * @param {number} value
 * @param {string} noun
 */
export const counted = (value, noun) => `${count(value)} ${noun}${value === 1 ? "" : "s"}`;

/** @param {string} message A message of the API. */
export const sentence = (message) =>
  `${message.charAt(0).toUpperCase()}${message.slice(1)}${message.endsWith(".") ? "" : "."}`;
