// Notes on the fields that several rows share in a staged unique index.
//
// Such an index accepts duplicates, because it is not complete yet. Each write keeps the notes up to date. So the
// deployment that begins to use the index finds all duplicates without a scan.

import { type Bytes, host } from "../runtime.ts";
import { KEYS_ONLY } from "./cursor.ts";
import { KEY_BYTES_MAX, past, put, remove, removeRange, SCAN_KEYS_MAX } from "./store.ts";

/** In the key of a note, the start of the index entries follows this prefix: the name of the index, and the field. */
export const NOTES: Bytes = "quorate.duplicates\0";
/** The number of notes that are read for a message. */
const READ_MAX = 10;

/** Returns the key of the note for the entries that begin with `field`, unless the store would refuse that key. */
export function noteKey(field: Bytes): Bytes | undefined {
  return NOTES.length + field.length <= KEY_BYTES_MAX ? NOTES + field : undefined;
}

/** Stores this note if its field has several entries, and deletes it otherwise. */
export function updateNote(note: Bytes): void {
  if (firstKeys(note.slice(NOTES.length), 2).length === 2) put(note, "");
  else if (host.has(note)) remove(note);
}

export function hasNotes(indexPrefix: Bytes): boolean {
  return firstKeys(NOTES + indexPrefix, 1).length > 0;
}

/**
 * Deletes the notes that are left from the time in which an index was staged. Notes beyond the limit of a scan stay,
 * and are harmless, because their entries are always looked up.
 */
export function deleteNotes(indexPrefix: Bytes): void {
  removeRange(NOTES + indexPrefix, past(NOTES + indexPrefix), SCAN_KEYS_MAX);
}

/** Returns two entries for each of the first fields that have a note. */
export function firstDuplicates(indexPrefix: Bytes): Bytes[][] {
  const pairs = firstKeys(NOTES + indexPrefix, READ_MAX).map((note) =>
    firstKeys(note.slice(NOTES.length), 2),
  );
  return pairs.filter((pair) => pair.length === 2);
}

function firstKeys(prefix: Bytes, limit: number): Bytes[] {
  return host.scan(prefix, past(prefix), KEYS_ONLY, limit).filter((_, at) => at % 2 === 0);
}
