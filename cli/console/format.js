// Turns numbers, times and JSON into text for people.

/** @import { ModuleName } from "./types.js" */

/**
 * Formats a whole number with narrow spaces between thousands. A string keeps all its digits.
 * @param {number | string} number
 */
export const count = (number) =>
  String(typeof number === "number" ? Math.round(number) : number).replace(/\B(?=(\d{3})+$)/g, "\u202f");

/**
 * Formats a measurement with about three digits.
 * @param {number} number
 */
export const amount = (number) => (number >= 100 ? count(number) : String(Number(number.toPrecision(3))));

/**
 * @param {number | string} number
 * @param {string} one
 * @param {string} many
 */
export const plural = (number, one, many = `${one}s`) =>
  `${count(number)} ${Number(number) === 1 ? one : many}`;

const BYTE_UNITS = ["B", "KiB", "MiB", "GiB", "TiB"];

/** @param {number} number */
export function bytes(number) {
  const power = Math.min(Math.floor(Math.log2(Math.max(number, 1)) / 10), BYTE_UNITS.length - 1);
  return `${amount(number / 1024 ** power)} ${BYTE_UNITS[power]}`;
}

/**
 * Formats a setting without rounding, in the largest unit that divides it.
 * @param {number} number
 */
export function exactBytes(number) {
  const power = number === 0 ? 0 : BYTE_UNITS.findLastIndex((_, power) => number % 1024 ** power === 0);
  return `${count(number / 1024 ** power)} ${BYTE_UNITS[power]}`;
}

/**
 * Formats a duration with its two largest units, such as `3 h 12 min`.
 * @param {number} seconds
 */
export function duration(seconds) {
  const lengths = [86400, 3600, 60, 1];
  const first = lengths.findIndex((length) => seconds >= length);
  if (first === -1) return "0 s";
  const parts = ["d", "h", "min", "s"].map((unit, index) => ({
    unit,
    number: Math.floor((seconds % (lengths[index - 1] ?? Infinity)) / lengths[index]),
  }));
  const shown = parts.slice(first, first + 2).filter(({ number }) => number > 0);
  return shown.map(({ number, unit }) => `${number} ${unit}`).join(" ");
}

/**
 * Formats a setting without rounding, such as `1 h 30 s`.
 * @param {number} milliseconds
 */
export function exactDuration(milliseconds) {
  const lengths = { d: 86_400_000, h: 3_600_000, min: 60_000, s: 1000, ms: 1 };
  const parts = [];
  let rest = milliseconds;
  for (const [unit, length] of Object.entries(lengths)) {
    if (rest >= length) parts.push(`${count(Math.floor(rest / length))} ${unit}`);
    rest %= length;
  }
  return parts.join(" ") || "0 ms";
}

/**
 * Formats a time in the local time zone, such as `2024-01-19 16:00:00.123`.
 * @param {number | string} time
 */
export function exactTime(time) {
  const date = new Date(time);
  const local = new Date(date.getTime() - date.getTimezoneOffset() * 60_000);
  return local.toISOString().slice(0, 23).replace("T", " ");
}

/** @param {number | string} time */
export const dateAndTime = (time) => exactTime(time).slice(0, 19);

/** @param {number | string} time */
export const timeOfDay = (time) => exactTime(time).slice(11, 19);

/** @param {ModuleName} module */
export const moduleName = ({ name, version, hash }) => `${name} ${version} (${hash.slice(0, 8)})`;

/**
 * Indents JSON, and returns any other text as it is. Works on the text, because JavaScript would round
 * numbers and reorder keys.
 * @param {string} text
 */
export function indented(text) {
  if (!isJson(text)) return text;
  let depth = 0;
  const line = () => `\n${"  ".repeat(Math.min(depth, 32))}`;
  return text.replace(/"[^"\\]*(?:\\.[^"\\]*)*"|\{\s*\}|\[\s*\]|[{}[\],:]|\s+/g, (token) => {
    if (token === "{" || token === "[") depth += 1;
    if (token === "}" || token === "]") depth -= 1;
    if (token === "{" || token === "[" || token === ",") return token + line();
    if (token === "}" || token === "]") return line() + token;
    return token === ":" ? ": " : token.trim();
  });
}

/** @param {string} text */
export function isJson(text) {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}
