// Reads stored entries in batches.

import { type Bytes, host } from "../runtime.ts";
import { after, past } from "./store.ts";

const { readEntry } = host;

/** Flags of a scan. */
export const DESCENDING = 1;
export const KEYS_ONLY = 2;

/** The runtime doubles the size of each further batch (runtime/src/ranges.c). */
const FIRST_BATCH = 16;
const WALKED_BATCH = 64;

export type Entry = [key: Bytes, value: Bytes];

/** Returns the state with which the runtime reads `[start, end)`. `keyEnd` is that of a span (range.ts). */
export function newCursor(
  start: Bytes,
  end: Bytes,
  flags: number,
  firstBatch = FIRST_BATCH,
  keyEnd?: number,
): QuorateCursor {
  return [start, end, flags, firstBatch, keyEnd, "", 0, 0, 0];
}

/** Returns a function that reads the next entry in `[start, end)`. It sees the writes between its calls. */
export function cursor(start: Bytes, end: Bytes, flags = 0, firstBatch?: number): () => Entry | undefined {
  const state = newCursor(start, end, flags, firstBatch);
  return () => readEntry(state);
}

/**
 * Calls `each` for the entries in `[start, end)`. Returns the key at which to continue, if `mustEnd` says so. This
 * is much cheaper than a cursor, but `each` must not change later keys of the range.
 */
export function walk(
  start: Bytes,
  end: Bytes,
  mustEnd: () => boolean,
  each: (key: Bytes, value: Bytes) => void,
): Bytes | undefined {
  while (start < end) {
    const batch = host.scan(start, end, 0, WALKED_BATCH);
    if (batch.length === 0) break;
    for (let at = 0; at < batch.length; at += 2) {
      if (mustEnd()) return batch[at];
      each(batch[at] as Bytes, batch[at + 1] as Bytes);
    }
    start = after(batch[batch.length - 2] as Bytes);
  }
  return undefined;
}

/** Returns the first key with this prefix. */
export function firstKey(prefix: Bytes): Bytes | undefined {
  return host.scan(prefix, past(prefix), KEYS_ONLY, 1)[0];
}
