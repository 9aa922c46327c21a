// Splits long work, such as a migration, into steps. Each step is an operation of the log, and ends when the host says
// so (docs/internals/module-abi.md, "Steps").

import { type Bytes, host } from "../../runtime.ts";
import { cursor } from "../cursor.ts";
import { past } from "../store.ts";

/** The host sets this bit in the flags of a call if it can say when the step should end. */
const FLAG_STEP = 2;

/** Returns true if this call is a step, and must end. Ask once before each unit of work. The first answer is false. */
export function isStepSpent(): boolean {
  return (host.flags() & FLAG_STEP) !== 0 && host.isStepSpent();
}

/** Returns `isStepSpent` for this call, in a form that is cheaper to ask for each of many rows. */
export function stepTest(): () => boolean {
  return host.flags() & FLAG_STEP ? host.isStepSpent : () => false;
}

/**
 * Calls `each` for the stored entries with this prefix, in order. Begins at `from` if that key has the prefix.
 * Returns the key at which to continue, if the budget ends first.
 */
export function visit(
  prefix: Bytes,
  from: Bytes,
  each: (key: Bytes, value: Bytes) => void,
): Bytes | undefined {
  // `past` returns the first key after all keys with the prefix, and so the end of the range.
  const next = cursor(from.startsWith(prefix) ? from : prefix, past(prefix));
  for (let entry = next(); entry; entry = next()) {
    const [key, value] = entry;
    if (isStepSpent()) return key;
    each(key, value);
  }
  return undefined;
}
