// Tells the collections about sessions, also about those from before a deployment (docs/internals/module-abi.md,
// "Existing sessions").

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
/** The payload of that timer, for the only reason that matters to a collection. */
const CLOSED_BY_CLIENT = "closed";

/** Names and values, sorted by name. An object would put names like "1" first. */
export type CapabilityList = [name: string, value: string][];

export function byName(capabilities: CapabilityList): Capabilities {
  return Object.setPrototypeOf(Object.fromEntries(capabilities), null);
}

/** Returns true if a collection has added the session. */
export function begin(cx: Context, session: Bytes, capabilities: CapabilityList): boolean {
  return (
    registry.collections.filter((collection) => collection.begin?.(cx, session, capabilities)).length > 0
  );
}

export function end(cx: Context, session: Bytes, isClosedByClient: boolean): void {
  const unfinished = registry.collections.filter(
    (collection) => collection.end?.(cx, session, isClosedByClient) === false,
  );
  // An operation has limits, so another one removes the rest.
  if (unfinished.length > 0) endLater(session, isClosedByClient);
}

function endLater(session: Bytes, isClosedByClient: boolean): void {
  setTimer(END_TIMER + session, host.time(), isClosedByClient ? CLOSED_BY_CLIENT : "");
}

/** Returns false if the timer is of another kind. */
export function continueEnd(cx: Context, { key, payload }: FiredTimer): boolean {
  if (!key.startsWith(END_TIMER)) return false;
  end(cx, key.slice(END_TIMER.length), payload === CLOSED_BY_CLIENT);
  return true;
}

/**
 * Adds an existing session to the collections that lack it, and closes it if `check` refuses it. An earlier
 * version has already made the changes of `check`. Returns the next session in the data.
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

/** Removes a session whose end another version got. Returns the next session in the data. */
export function forget(cx: Context, session: Bytes): Bytes {
  // Nobody could report to this collection meanwhile, so the attempts of the session's jobs do not count.
  const refusal = refusalOf(() => atomically(() => end(cx, session, true)));
  // The host repeats a timer that fails, but not this call.
  if (refusal) endLater(session, true);
  return sessionAfter(session);
}

/** Returns the id of the next session that a collection has, or no bytes. */
export function sessionAfter(last: Bytes): Bytes {
  const ids = registry.collections.flatMap(({ sessionsPrefix: prefix }) => {
    const entry = prefix && cursor(past(prefix + last), past(prefix), KEYS_ONLY, 1)();
    return entry ? [entry[0].slice(prefix.length, prefix.length + 16)] : [];
  });
  return ids.sort()[0] ?? "";
}
