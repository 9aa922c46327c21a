// The state of a conversion: how exact its result must be, and how exact it is.

/** A dropped field weighs more than any number of values that were filled in or rounded. */
export const DROPPED = 2 ** 24;

export const fit = {
  /** True while a value is written to the store. It must then read back as it is, not only as the same JSON. */
  isStoring: false,
  /** True while a union compares its variants. Objects count the fields that they drop only then. */
  isComparing: false,
  /** True while a value is read from the store. Text then never stands for a time. */
  isLoading: false,
  /** The unknown fields that objects refuse. They drop the others. */
  refusesUnknown: false as false | "all" | "not-null",
  /** Grows by 1 for each value that is filled in, renamed or rounded, and by `DROPPED` for each lost field. */
  distance: 0,
};

/** Returns `value`, which stands for another one. */
export function inexact<T>(value: T): T {
  fit.distance++;
  return value;
}
