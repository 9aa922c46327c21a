// Expressions of cron. The library for Rust has the same rules and messages.

import { DAY_MINUTES, findZone, periodOf, repeatsATime, type TimeZone } from "./time-zone.ts";

interface Field {
  name: string;
  min: number;
  max: number;
  /** The names of the values from `min` on. */
  names: string[];
}

const MONTHS = "JAN FEB MAR APR MAY JUN JUL AUG SEP OCT NOV DEC".split(" ");
const FIELDS: Field[] = [
  { name: "minute", min: 0, max: 59, names: [] },
  { name: "hour", min: 0, max: 23, names: [] },
  { name: "day of month", min: 1, max: 31, names: [] },
  { name: "month", min: 1, max: 12, names: MONTHS },
  { name: "day of week", min: 0, max: 7, names: "SUN MON TUE WED THU FRI SAT".split(" ") },
];
const SHORTHANDS = new Map([
  ["@hourly", "0 * * * *"],
  ["@daily", "0 0 * * *"],
  ["@midnight", "0 0 * * *"],
  ["@weekly", "0 0 * * 0"],
  ["@monthly", "0 0 1 * *"],
  ["@yearly", "0 0 1 1 *"],
  ["@annually", "0 0 1 1 *"],
]);
const MONTH_DAYS = [0, 31, 29, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31];

/** The values of each field. A day matches if it is in `days` or in `weekdays`. */
type Values = [minutes: number[], hours: number[], days: number[], months: number[], weekdays: number[]];

export interface Cron {
  fields: Values;
  zone: TimeZone;
}

/** `fail` gets the cause if the expression is wrong, or names no time that exists. */
export function parseCron(expression: string, fail: (cause: string) => never): Cron {
  const words = expression.split(/\s+/).filter((word) => word !== "");
  const name = /^(?:CRON_)?TZ=(.*)/.exec(words[0] ?? "")?.[1];
  const zone = findZone(name ?? "UTC") ?? fail(`"${name}" is not a time zone, such as Europe/Berlin`);
  return { fields: parseFields(name === undefined ? words : words.slice(1), fail), zone };
}

function parseFields(words: string[], fail: (cause: string) => never): Values {
  const [word = ""] = words;
  const texts =
    words.length === 1 && word.startsWith("@")
      ? (SHORTHANDS.get(word.toLowerCase())?.split(" ") ??
        fail(`expected @hourly, @daily, @weekly, @monthly or @yearly, not "${word}"`))
      : words;
  if (texts.length !== 5) {
    const fields = "minute, hour, day of month, month and day of week";
    fail(
      `expected 5 fields, not ${texts.length}: ${fields}. A time zone comes first, as in CRON_TZ=Europe/Berlin`,
    );
  }
  const [minutes, hours, days, months, weekdays] = FIELDS.map((field, at) =>
    (texts[at] as string).split(",").flatMap((item) => valuesOf(item, field, fail)),
  ) as Values;
  const isEvery = (at: number) => texts[at] === "*" || texts[at] === "*/1";
  if (!isEvery(4)) return [minutes, hours, isEvery(2) ? [] : days, months, weekdays.map((day) => day % 7)];
  const exists = months.some((month) => Math.min(...days) <= (MONTH_DAYS[month] as number));
  return exists ? [minutes, hours, days, months, []] : fail("none of these months has such a day");
}

/** Returns the values of an item of a list: `5`, `1-5` or `*`, perhaps with a step. */
function valuesOf(item: string, { name, min, max, names }: Field, fail: (cause: string) => never): number[] {
  const number = (text: string) => (/^\d+$/.test(text) ? Number(text) : Number.NaN);
  const value = (text: string) => {
    const found = names.includes(text.toUpperCase()) ? min + names.indexOf(text.toUpperCase()) : number(text);
    const named = names.length > 0 ? ` or ${names[0]} to ${names.at(-1)}` : "";
    return found >= min && found <= max
      ? found
      : fail(`the ${name} is ${min} to ${max}${named}, not "${text}"`);
  };
  const [range, stepText] = splitOnce(item, "/");
  const [from, to] = splitOnce(range, "-");
  const isWeek = max === 7;
  const end = isWeek ? 6 : max;
  const first = range === "*" ? min : value(from);
  let last = to !== undefined ? value(to) : range === "*" || stepText ? Math.max(first, end) : first;
  // Sunday ends `FRI-SUN`.
  if (isWeek && first > 0 && last === 0) last = 7;
  if (first > last) fail(`the range "${range}" runs backwards`);
  const [step, stepMax] = [number(stepText ?? "1"), end - min + 1];
  if (!(step >= 1 && step <= stepMax)) fail(`the step of the ${name} is 1 to ${stepMax}, not "${stepText}"`);
  return Array.from({ length: Math.floor((last - first) / step) + 1 }, (_, at) => first + at * step);
}

function splitOnce(text: string, separator: string): [string, string?] {
  const at = text.indexOf(separator);
  return at < 0 ? [text] : [text.slice(0, at), text.slice(at + 1)];
}

/**
 * Returns the first time after the minute `after`. Both are minutes since 1970.
 *
 * A time that the clocks skip is due when they do so, and one that they repeat is due once. An expression for every
 * hour keeps its rhythm instead.
 */
export function nextMinute({ fields, zone }: Cron, after: number): number {
  const keepsRhythm = new Set(fields[1]).size === 24;
  let period = periodOf(zone, after);
  for (let first = after + 1; ; ) {
    const local = firstMatch(fields, first + period.offset);
    const due = local - period.offset;
    if (due < period.end) {
      if (keepsRhythm || !repeatsATime(zone, due)) return due;
      first = due + 1;
      continue;
    }
    first = period.end;
    period = periodOf(zone, first);
    if (!keepsRhythm && local < first + period.offset) return first;
  }
}

/** Returns the first local time from `start` on that the fields name. */
function firstMatch([minutes, hours, days, months, weekdays]: Values, start: number): number {
  for (let minute = start; ; ) {
    const date = new Date(minute * 60_000);
    const ofDay = 60 * date.getUTCHours() + date.getUTCMinutes();
    const isDay = days.includes(date.getUTCDate()) || weekdays.includes(date.getUTCDay());
    if (!isDay || !months.includes(date.getUTCMonth() + 1)) minute += DAY_MINUTES - ofDay;
    else if (!hours.includes(date.getUTCHours())) minute += 60 - (ofDay % 60);
    else if (!minutes.includes(ofDay % 60)) minute++;
    else return minute;
  }
}
