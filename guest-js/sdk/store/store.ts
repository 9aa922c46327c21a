// Writes and effects, with their limits. Everything that a module changes passes through here.

import { Refusal } from "../errors.ts";
import { type Bytes, host } from "../runtime.ts";

export const KEY_BYTES_MAX = 1024;
export const VALUE_BYTES_MAX = 1 << 20;
/** Most keys that one scan or range deletion visits. */
export const SCAN_KEYS_MAX = 10_000;

/** The numbers of writes and effects. Only a difference within one operation means something. */
export let writeCount = 0;
export let effectCount = 0;

const { put: hostPut } = host;

interface Journal {
  /** The old value of each written key. */
  old: [Bytes, Bytes | undefined][];
  /** The effects that are held back. */
  effects: Bytes[];
}

let journal: Journal | undefined;

export function checkKey(key: Bytes): Bytes {
  if (key.length <= KEY_BYTES_MAX) return key;
  throw new Refusal(
    Refusal.KEY_TOO_LONG,
    `a key of ${key.length} bytes, at most ${KEY_BYTES_MAX} are stored`,
  );
}

export function valueTooLarge(what: string, value: Bytes, limit: number): Refusal {
  return new Refusal(
    Refusal.VALUE_TOO_LARGE,
    `${what} of ${value.length} bytes, at most ${limit} are stored`,
  );
}

/** The caller has checked the lengths. */
export function put(key: Bytes, value: Bytes): void {
  writeCount++;
  journal?.old.push([key, host.get(key)]);
  hostPut(key, value);
}

export function remove(key: Bytes): void {
  writeCount++;
  journal?.old.push([key, host.get(key)]);
  host.delete(key);
}

export function removeRange(start: Bytes, end: Bytes, limit: number): number {
  if (start >= end) return 0;
  writeCount++;
  if (!journal) return host.deleteRange(start, end, limit);
  let removed = 0;
  while (removed < limit) {
    const entries = host.scan(start, end, 2, limit - removed);
    if (entries.length === 0) break;
    for (let at = 0; at < entries.length; at += 2) remove(entries[at] as Bytes);
    removed += entries.length / 2;
  }
  return removed;
}

export function emit(effect: Bytes): void {
  effectCount++;
  if (journal) journal.effects.push(effect);
  else host.emit(effect);
}

/** `due` is in microseconds. */
export function setTimer(key: Bytes, due: number | bigint, payload: Bytes = ""): void {
  emit(`\x02${host.toLittleEndian(due, 8)}${host.toLittleEndian(key.length, 4)}${key}${payload}`);
}

export function cancelTimer(key: Bytes): void {
  emit(`\x03${key}`);
}

/**
 * Undoes the writes and effects of `change` if it throws. A module may catch the exception and go on, so a
 * collection must not leave half a change behind. Each write costs an additional read.
 */
export function atomically(change: () => void): void {
  record(change, true);
}

/** Runs `change` only to see whether it throws. */
export function withoutChanges(change: () => void): void {
  record(change, false);
}

function record(change: () => void, keepsSuccess: boolean): void {
  const outer = journal;
  const own: Journal = { old: [], effects: [] };
  let isKept = false;
  journal = own;
  try {
    change();
    isKept = keepsSuccess;
  } finally {
    journal = undefined;
    if (!isKept) {
      for (const [key, value] of own.old.reverse()) {
        if (value === undefined) remove(key);
        else put(key, value);
      }
    }
    journal = outer;
  }
  if (!isKept) return;
  if (outer) for (const entry of own.old) outer.old.push(entry);
  own.effects.forEach(emit);
}

/** Returns the smallest key after `key` that the store accepts. */
export function after(key: Bytes): Bytes {
  return key.length === KEY_BYTES_MAX ? past(key) : `${key}\0`;
}

/** Returns the smallest key after all keys with this prefix. */
export function past(prefix: Bytes): Bytes {
  let last = prefix.length - 1;
  while (last >= 0 && prefix.charCodeAt(last) === 0xff) last--;
  return last < 0 ? "" : prefix.slice(0, last) + String.fromCharCode(prefix.charCodeAt(last) + 1);
}
