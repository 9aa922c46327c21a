// Splits long work, such as a migration, into steps. Each operation has limited *fuel* (counted instructions), so a
// step ends when its budget is spent, and another operation continues.

import type { Bytes } from "../runtime.ts";
import { cursor } from "./cursor.ts";
import { past } from "./store.ts";

/** The fixed cost of visiting an entry: roughly the fuel for decoding this many bytes. */
const ENTRY_BYTES = 256;
/** For a step of a migration or preparation: at most 1,024 entries. */
export const STEP_BYTES = 256 << 10;
/** For a step of background work, which must hardly delay commands: at most 256 entries. */
export const BACKGROUND_BYTES = 64 << 10;

/** The work that an operation may still do. A module cannot read its fuel, so this counts decoded bytes. */
export class Budget {
  private bytes: number;

  constructor(bytes: number) {
    this.bytes = bytes;
  }

  /** Counts an entry of this size. */
  spend(bytes: number): void {
    this.bytes -= ENTRY_BYTES + bytes;
  }

  /** Counts the fixed cost of several entries. */
  spendEntries(count: number): void {
    this.bytes -= count * ENTRY_BYTES;
  }

  /** Counts bytes without the fixed cost of an entry. */
  spendExactly(bytes: number): void {
    this.bytes -= bytes;
  }

  get isSpent(): boolean {
    return this.bytes <= 0;
  }
}

/**
 * Calls `each` for the stored entries with this prefix, in order. Begins at `from` if that key has the prefix.
 * Returns the key at which to continue, if the budget ends first.
 */
export function visit(
  prefix: Bytes,
  from: Bytes,
  budget: Budget,
  each: (key: Bytes, value: Bytes) => void,
): Bytes | undefined {
  // `past` returns the first key after all keys with the prefix, and so the end of the range.
  const next = cursor(from.startsWith(prefix) ? from : prefix, past(prefix));
  for (let entry = next(); entry; entry = next()) {
    const [key, value] = entry;
    if (budget.isSpent) return key;
    budget.spend(key.length + value.length);
    each(key, value);
  }
  return undefined;
}
