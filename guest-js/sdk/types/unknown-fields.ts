// Keeps a field from vanishing when a value enters the module or its data.

import { fit } from "./fit.ts";
import { BAD, reason } from "./mismatch.ts";

/** `isStrict` is the setting `strict` of package.json. Projects from before 0.1.4 lack it. */
export const project = { isStrict: false };

/** Converts a value while objects refuse the fields that they do not know. */
export function refusingUnknown<T>(
  convert: (value: unknown) => T,
  value: unknown,
  which: typeof fit.refusesUnknown = "all",
): T {
  const before = fit.refusesUnknown;
  fit.refusesUnknown = which;
  try {
    return convert(value);
  } finally {
    fit.refusesUnknown = before;
  }
}

/** A strict project refuses an unknown field. Another one drops it, and logs that `what` has lost it. */
export function convertWhole<T>(convert: (value: unknown) => T, value: unknown, what: string): T {
  const whole = refusingUnknown(convert, value);
  if (whole !== BAD || project.isStrict) return whole;
  const cause = reason();
  const rest = convert(value);
  if (rest !== BAD)
    console.warn(`${what} loses a value: ${cause}. With "strict" in package.json, this fails`);
  return rest;
}
