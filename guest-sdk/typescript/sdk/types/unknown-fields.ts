// Handles the fields that a value has and its type does not know, in arguments and in writes to the store.
//
// A conversion would drop such a field silently. `refusingUnknown` makes it fail instead.
//
// A conversion that fails returns `BAD`, and `reason()` then says why (mismatch.ts).

import { fit } from "./fit.ts";

/**
 * Converts a value while objects refuse the fields that they do not know. If `which` is "not-null", they still
 * drop an unknown field whose value is null.
 */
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
