// The offsets of a time zone. All times are minutes since 1970.

import { TIME_ZONES } from "./time-zone-table.ts";

export const DAY_MINUTES = 1440;

/** A line of the table of time zones (docs/internals/module-abi.md, "Schedules"). */
export interface TimeZone {
  /** The offset of a zone without yearly changes, after its last dated one. */
  offset: number;
  /** The month, the week, the day of week and the minute in UTC of each change, and the offset before it. */
  yearly: number[];
  /** The time of each change, and the offset before it. */
  dated: number[];
}

/** The time up to the next change of the clocks. */
interface Period {
  offset: number;
  end: number;
}

type YearlyChange = [month: number, week: number, weekday: number, minute: number, offset: number];

export function findZone(name: string): TimeZone | undefined {
  for (const line of TIME_ZONES.split("\n")) {
    const [offset, yearly, dated, names] = line.split("|");
    const numbers = (part = "") => (part === "" ? [] : part.split(" ").map(Number));
    if (!names?.split(" ").includes(name)) continue;
    return { offset: Number(offset), yearly: numbers(yearly), dated: numbers(dated) };
  }
  return undefined;
}

export function periodOf({ offset, yearly, dated }: TimeZone, minute: number): Period {
  for (let at = 0; at < dated.length; at += 2) {
    const end = dated[at] as number;
    if (minute < end) return { offset: dated[at + 1] as number, end };
  }
  const thisYear = new Date(minute * 60_000).getUTCFullYear();
  for (const year of [thisYear, thisYear + 1]) {
    for (let at = 0; at < yearly.length; at += 5) {
      const [month, week, weekday, ofDay, before] = yearly.slice(at, at + 5) as YearlyChange;
      const end = nthWeekday(year, month, week, weekday) + ofDay;
      if (minute < end) return { offset: before, end };
    }
  }
  return { offset, end: Number.POSITIVE_INFINITY };
}

/** Returns true if the clocks have shown the same time before they were put back. */
export function repeatsATime(zone: TimeZone, minute: number): boolean {
  const earlier = periodOf(zone, minute - DAY_MINUTES);
  const shift = earlier.offset - periodOf(zone, minute).offset;
  return shift > 0 && minute - shift < earlier.end;
}

/** Returns the start of the day. The week 5 is the last one of its month. */
function nthWeekday(year: number, month: number, week: number, weekday: number): number {
  const dayOf = (day: number) => new Date(Date.UTC(year, month - 1, day));
  const day = 1 + ((weekday - dayOf(1).getUTCDay() + 7) % 7) + 7 * (week - 1);
  return dayOf(dayOf(day).getUTCMonth() === month - 1 ? day : day - 7).getTime() / 60_000;
}
