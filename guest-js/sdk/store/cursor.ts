// Reads stored entries in batches.

import { type Bytes, host } from "../runtime.ts";
import { after, changes, past } from "./store.ts";

/** Flags of a scan. */
export const DESCENDING = 1;
export const KEYS_ONLY = 2;

/** Each batch is twice as large as the previous one, so both short and long reads are cheap. */
const FIRST_BATCH = 16;
const LARGEST_BATCH = 256;
const WALKED_BATCH = 64;

export type Entry = [key: Bytes, value: Bytes];

/** Returns a function that reads the next entry in `[start, end)`. It sees the writes between its calls. */
export function cursor(
  start: Bytes,
  end: Bytes,
  flags = 0,
  firstBatch = FIRST_BATCH,
): () => Entry | undefined {
  let batch: Bytes[] = [];
  let at = 0;
  let size = firstBatch;
  let writes = changes.writes;
  return () => {
    if (at === batch.length || writes !== changes.writes) {
      if (at > 0) {
        const last = batch[at - 2] as Bytes;
        if (flags & DESCENDING) end = last;
        else start = after(last);
        // A loop that writes would drop most of a larger batch.
        size = writes === changes.writes ? Math.min(2 * size, LARGEST_BATCH) : 1;
      }
      batch = start < end ? host.scan(start, end, flags, size) : [];
      at = 0;
      writes = changes.writes;
      if (batch.length === 0) return undefined;
    }
    at += 2;
    return [batch[at - 2] as Bytes, batch[at - 1] as Bytes];
  };
}

/**
 * Calls `each` for the entries in `[start, end)`. Returns the key at which to continue, if the budget ends first. This
 * is much cheaper than a cursor, but `each` must not change later keys of the range.
 */
export function walk(
  start: Bytes,
  end: Bytes,
  budget: { isSpentBefore(value: Bytes): boolean },
  each: (key: Bytes, value: Bytes) => void,
): Bytes | undefined {
  while (start < end) {
    const batch = host.scan(start, end, 0, WALKED_BATCH);
    if (batch.length === 0) break;
    for (let at = 0; at < batch.length; at += 2) {
      const value = batch[at + 1] as Bytes;
      if (budget.isSpentBefore(value)) return batch[at];
      each(batch[at] as Bytes, value);
    }
    start = after(batch[batch.length - 2] as Bytes);
  }
  return undefined;
}

/** Returns the first key with this prefix. */
export function firstKey(prefix: Bytes): Bytes | undefined {
  return host.scan(prefix, past(prefix), KEYS_ONLY, 1)[0];
}
