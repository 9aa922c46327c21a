// Converts timestamps to dates and back, unless the client was generated with `--exact`.
//
// In JSON, a timestamp is microseconds since 1970, but a `Date` has only milliseconds. So a date from
// the module carries the rest in a further property, and loses nothing when it is sent back.

import { QuorateError } from "./errors.ts";

/** A time. Any `Date` will do. */
type QuorateDate = Date & {
  /** In a date from the module, the rest below a millisecond, from 0 to 999. It is sent back too. */
  readonly microseconds?: number;
};

function isInteger(value: unknown): value is bigint | number {
  return typeof value === "bigint" || Number.isSafeInteger(value);
}

/** Throws if the time is out of range. The error then has `applied`: whether the command took effect. */
function dateOf(micros: bigint | number, applied: QuorateError["applied"]): QuorateDate {
  const millis = Number(BigInt(micros) / BigInt(1000));
  const rest = Number(BigInt(micros) % BigInt(1000));
  const date = new Date(millis);
  if (Number.isNaN(date.getTime())) {
    const message = `the time ${micros} is too late for a \`Date\`; \`--exact\` uses \`bigint\``;
    throw new QuorateError("large-number", message, applied);
  }
  // If the program has changed the date, the old microseconds no longer belong to it.
  const get = () => (date.getTime() === millis ? rest : 0);
  return Object.defineProperty(date, "microseconds", { get });
}

/** Returns the JSON of a date. A number is refused, because nothing tells its unit. */
function microsOf(date: unknown, applied: QuorateError["applied"]): string {
  if (!(date instanceof Date && date.getTime() >= 0)) {
    const message = `expected a \`Date\` in 1970 or later, not ${date}`;
    throw new QuorateError("invalid-payload", message, applied);
  }
  const { microseconds = 0 }: QuorateDate = date;
  return String(BigInt(date.getTime()) * BigInt(1000) + BigInt(microseconds));
}

export { dateOf, isInteger, microsOf };
