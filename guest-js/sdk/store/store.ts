// Writes and effects, with their limits. Everything that a module changes passes through here.
//
// An *effect* is a change outside the store: a request to a client, a timer, or the closing of a session. Its first
// byte is its kind (docs/internals/module-abi.md, "Effects").

import { Refusal } from "../errors.ts";
import { type Bytes, host } from "../runtime.ts";

export const KEY_BYTES_MAX = 1024;
export const VALUE_BYTES_MAX = 1 << 20;
/** Maximum number of keys that one scan or range deletion visits. */
export const SCAN_KEYS_MAX = 10_000;

/** The numbers of writes and effects. Only a difference within one operation means something. */
export let writeCount = 0;
export let effectCount = 0;

const { put: hostPut } = host;

/** What `withJournal` needs to undo a change. */
interface Journal {
  /** The old value of each written key. */
  old: [Bytes, Bytes | undefined][];
  /** The effects that are held back. */
  effects: Bytes[];
}

/** Set only within `atomically` and `withoutChanges`. */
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

/** Writes a value. The caller must have checked the lengths of the key and the value. */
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

/** Call this before the runtime writes by itself. Returns the list in which it must record the old values, if any. */
export function announceWrites(): Journal["old"] | undefined {
  writeCount++;
  return journal?.old;
}

/** Deletes up to `limit` keys in `[start, end)`, and returns their number. */
export function removeRange(start: Bytes, end: Bytes, limit: number): number {
  if (start >= end) return 0;
  writeCount++;
  if (!journal) return host.deleteRange(start, end, limit);
  // The journal needs each old value, so delete the keys one by one. The flag 2 scans only keys.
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

/** Emits the effect 2, which sets a timer. `due` is in microseconds since 1970. */
export function setTimer(key: Bytes, due: number | bigint, payload: Bytes = ""): void {
  emit(`\x02${host.toLittleEndian(due, 8)}${host.toLittleEndian(key.length, 4)}${key}${payload}`);
}

/** Emits the effect 3, which cancels a timer. */
export function cancelTimer(key: Bytes): void {
  emit(`\x03${key}`);
}

/**
 * Undoes the writes and effects of `change` if it throws. A module may catch the exception and go on, so a
 * collection must not leave half a change behind. Each write costs an additional read.
 */
export function atomically(change: () => void): void {
  withJournal(change, true);
}

/** Runs `change` only to see whether it throws. */
export function withoutChanges(change: () => void): void {
  withJournal(change, false);
}

/** Runs `change` with a journal. Undoes it unless it succeeds and `keepsSuccess` is set. Calls may nest. */
function withJournal(change: () => void, keepsSuccess: boolean): void {
  const outer = journal;
  const own: Journal = { old: [], effects: [] };
  let isKept = false;
  journal = own;
  try {
    change();
    isKept = keepsSuccess;
  } finally {
    // The writes that undo the change must not be recorded.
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
  // An outer call may still undo the change, so its journal takes over. `emit` adds the effects to that journal too.
  if (outer) for (const entry of own.old) outer.old.push(entry);
  own.effects.forEach(emit);
}

/** Returns the smallest key after `key` that the store accepts. */
export function after(key: Bytes): Bytes {
  return key.length === KEY_BYTES_MAX ? past(key) : `${key}\0`;
}

/** Returns the smallest key after all keys with this prefix, or "" if there is none. */
export function past(prefix: Bytes): Bytes {
  let last = prefix.length - 1;
  while (last >= 0 && prefix.charCodeAt(last) === 0xff) last--;
  return last < 0 ? "" : prefix.slice(0, last) + String.fromCharCode(prefix.charCodeAt(last) + 1);
}
