// Tells the collections about sessions, also about those from before a deployment
// (specified in host/core/src/apply/session_replay.rs).
//
// Collections of jobs keep an entry for each session of a worker. `begin` and `end` follow the sessions while the
// module is active. After a deployment, the host compares its sessions with those in the data, in the order of their
// ids. It calls `adopt` for each session that exists, and `forget` for each that only the data has.

import { toUuid } from "../bytes.ts";
import type { Context } from "../context.ts";
import { refusalOf } from "../errors.ts";
import type { Capabilities } from "../module.ts";
import { registry } from "../registry.ts";
import { type Bytes, host } from "../runtime.ts";
import type { FiredTimer } from "./collection.ts";
import { cursor, KEYS_ONLY } from "./cursor.ts";
import { atomically, past, setTimer, withoutChanges } from "./store.ts";

/** The prefix of the timer that continues the end of a session. */
const END_TIMER = "\0session-end\0";
/** The payload of that timer if the client has closed the session. For any other end, the payload is empty. */
const CLOSED_BY_CLIENT = "closed";

/** Names and values, sorted by name. An object would put names like "1" first. */
export type CapabilityList = [name: string, value: string][];

export function byName(capabilities: CapabilityList): Capabilities {
  return Object.setPrototypeOf(Object.fromEntries(capabilities), null);
}

/** Tells all collections about a new session. Returns true if one of them has added it. */
export function begin(cx: Context, session: Bytes, capabilities: CapabilityList): boolean {
  // Each collection must be told, so this cannot be `some`, which stops at the first that adds the session.
  const added = registry.collections.filter((collection) => collection.begin?.(cx, session, capabilities));
  return added.length > 0;
}

/** Tells all collections that a session has ended. If one cannot remove all its entries now, a timer continues. */
export function end(cx: Context, session: Bytes, isClosedByClient: boolean): void {
  const unfinished = registry.collections.filter(
    (collection) => collection.end?.(cx, session, isClosedByClient) === false,
  );
  if (unfinished.length > 0) endLater(session, isClosedByClient);
}

function endLater(session: Bytes, isClosedByClient: boolean): void {
  setTimer(END_TIMER + session, host.time(), isClosedByClient ? CLOSED_BY_CLIENT : "");
}

/** Handles the timer of `endLater`. Returns false if the timer is of another kind. */
export function continueEnd(cx: Context, { key, payload }: FiredTimer): boolean {
  if (!key.startsWith(END_TIMER)) return false;
  end(cx, key.slice(END_TIMER.length), payload === CLOSED_BY_CLIENT);
  return true;
}

/**
 * Adds an existing session to the collections that lack it, and closes it if `check` refuses it. `check` is the
 * author's `sessionCreated`. Its writes are dropped, because an earlier version ran that hook when the session began.
 * Returns the next session in the data.
 */
export function adopt(
  cx: Context,
  session: Bytes,
  capabilities: CapabilityList,
  check: (capabilities: CapabilityList) => unknown,
): Bytes {
  const refusal = refusalOf(() =>
    atomically(() => {
      if (begin(cx, session, capabilities)) withoutChanges(() => check(capabilities));
    }),
  );
  if (refusal) {
    console.warn(`closing session ${toUuid(session)}, which this module refuses: ${refusal.message}`);
    cx.closeSession(toUuid(session));
  }
  return sessionAfter(session);
}

/** Removes a session that ended while a different version was active. Returns the next session in the data. */
export function forget(cx: Context, session: Bytes): Bytes {
  // Treat it as closed by its client (`true`), so that its jobs lose no attempt. The worker had no way to report.
  const refusal = refusalOf(() => atomically(() => end(cx, session, true)));
  // The host does not repeat this call after a failure. It does repeat a timer, so leave the work to one.
  if (refusal) endLater(session, true);
  return sessionAfter(session);
}

/** Returns the smallest session id (16 bytes) after `last` in any collection, or "" if there is none. */
export function sessionAfter(last: Bytes): Bytes {
  const ids = registry.collections.flatMap(({ sessionsPrefix: prefix }) => {
    // Reads the first key of the collection's sessions that comes after all keys of `last`.
    const entry = prefix && cursor(past(prefix + last), past(prefix), KEYS_ONLY, 1)();
    return entry ? [entry[0].slice(prefix.length, prefix.length + 16)] : [];
  });
  return ids.sort()[0] ?? "";
}
