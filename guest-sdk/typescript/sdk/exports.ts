// The WebAssembly exports of a module (docs/internals/module-abi.md).
//
// The host calls an export with a *tag*, which says what has happened, and with input bytes. The export decodes the
// input, calls the module, and returns an *outcome*. Its first byte is 0 for a success, 1 for a refusal (an application
// error), or 2 for work that continues in another step. The response, the error or the cursor follows.

import { toUuid } from "./bytes.ts";
import type { Calls } from "./calls.ts";
import { Context, ReadContext, synchronous, type User } from "./context.ts";
import { refused } from "./errors.ts";
import { Input, Tag } from "./input.ts";
import { withInvariants } from "./invariants.ts";
import { isolatedHandler } from "./isolation.ts";
import type { Module } from "./module.ts";
import { convertPayload, PayloadKind } from "./payloads.ts";
import { installPlace, partitioning } from "./place.ts";
import { ruleRunner } from "./rules.ts";
import { type Bytes, host } from "./runtime.ts";
import { adopt } from "./split/adoption.ts";
import { describeSplit } from "./split/check.ts";
import { findOwners } from "./split/sides.ts";
import type { StateVersions } from "./state-versions.ts";
import { runCorrection } from "./store/correction.ts";
import { startSchedules } from "./store/jobs/schedules.ts";
import {
  describeBackgroundWork,
  describeIndexes,
  prepare,
  readDescription,
} from "./store/migration/activation.ts";
import { checkData, errorOfCheck, listEntries } from "./store/migration/check.ts";
import { describeInputs } from "./store/migration/inputs.ts";
import { describeTypes, rewriteValues, showKey } from "./store/migration/stored.ts";
import { runStep } from "./store/migration.ts";
import * as sessions from "./store/session-hooks.ts";
import { fireTimer } from "./store/timers.ts";

/** The host sets this bit in the flags if a description of the indexes precedes the argument of a migration. */
const FLAG_DESCRIPTION = 4;

/** The response of a migration that leaves the data as it is. */
const UNCHANGED = "unchanged";

/**
 * Makes the handler for an export that the cluster calls by itself, not for a client. A node shows errors as text, so
 * the outcome of a refusal has only the code and the message, without the name and the fields that a client gets.
 */
function hook(run: (tag: number) => Bytes): QuorateHandler {
  return (tag) => {
    partitioning.isAlone = false;
    try {
      return run(tag);
    } catch (error) {
      return refused(error, false);
    }
  };
}

/**
 * Makes the handler for the calls of users, the people who have signed in. The input has the length of the user's JSON
 * in four bytes, that JSON, and the call. For a visitor, who has not signed in, the JSON is `null`.
 */
function userCall(calls: Calls, UserContext: typeof ReadContext): QuorateHandler {
  return () => {
    const userLength = Number(host.fromLittleEndian(host.input(0, 4), 0, 4));
    const callOffset = 4 + userLength;
    const user = host.inputJson(4, userLength) as User | null;
    const isVisitor = user === null;
    if (isVisitor) return calls.run(new UserContext(undefined, isVisitor), callOffset);
    const { id, claims = {} } = user;
    // Without a prototype, a claim such as `constructor` exists only if the token has it.
    return calls.run(new UserContext({ id, claims: Object.setPrototypeOf(claims, null) }), callOffset);
  };
}

/**
 * Makes the handler for a timer that fires. The input has the due time in eight bytes, the length of the key in four,
 * the key, and the payload. `Input` would cost more fuel than a usual timer.
 */
function firedTimer(cx: Context): QuorateHandler {
  return hook(() => {
    const input = host.input(0);
    const due = Number(host.fromLittleEndian(input, 0, 8));
    const keyEnd = 12 + (host.fromLittleEndian(input, 8, 4) as number);
    fireTimer(cx, { due, key: input.slice(12, keyEnd), payload: input.slice(keyEnd) });
    return "\0";
  });
}

/** Handles the calls of `quorate_apply` other than commands and timers. Returns the response. */
function runEvent(module: Module, versions: StateVersions, cx: Context, tag: number, input: Input): Bytes {
  const id = host.session() ?? "";
  const runCreatedHook = (capabilities: sessions.CapabilityList) =>
    synchronous(module.sessionCreated?.(cx, toUuid(id), sessions.byName(capabilities)));
  switch (tag) {
    case Tag.sessionCreated: {
      const capabilities = input.capabilities();
      sessions.begin(cx, id, capabilities);
      runCreatedHook(capabilities);
      return "";
    }
    case Tag.sessionExpired: {
      const reason = input.sessionEnd();
      const runExpiredHook = () => {
        synchronous(module.sessionExpired?.(cx, toUuid(id), reason, sessions.byName(input.capabilities())));
      };
      // The end of the session may run `onFailed` for its jobs, which must not see what the hook leaves in memory.
      if (module.sessionExpired) isolatedHandler(runExpiredHook);
      sessions.end(cx, id, reason === "closed-by-client");
      return "";
    }
    case Tag.acknowledged:
      synchronous(module.requestAcknowledged?.(cx, toUuid(id), input.integer(8)));
      return "";
    case Tag.sessionExists:
      return sessions.adopt(cx, id, input.capabilities(), runCreatedHook);
    case Tag.sessionExistsUnchecked:
      return sessions.passOver(id);
    case Tag.sessionGone:
      return sessions.forget(cx, id);
    case Tag.describeTypes:
      return describeTypes(versions, module.dropped);
    case Tag.rewriteValues:
      return rewriteValues(input.integer(4), input.rest());
    case Tag.showKey:
      return showKey(input.integer(4), input.rest());
    case Tag.describeBackgroundWork:
      return describeBackgroundWork();
    case Tag.correction:
      return runCorrection(cx, input);
    case Tag.describeSplit:
      return describeSplit(module.dropped);
    case Tag.findOwners:
      return findOwners(input.rest(), module.dropped);
    case Tag.adopt:
      return adopt(input.rest(), module.dropped);
    default:
      // Newer nodes may report other events.
      return "";
  }
}

/** Makes the handler that runs one step of a migration. */
function migration(cx: Context, direction: "up" | "down", versions: StateVersions) {
  return hook((tag) => {
    const input = new Input();
    const from = input.integer(4);
    const to = input.integer(4);
    const cursor = tag === Tag.migrationStep ? readCursor(input) : undefined;
    // Versions that differ only by upgrades of rows need no migration (state-versions.ts).
    if (direction === "up" && versions.upgradesFrom.includes(from)) return `\0${UNCHANGED}`;
    const migrate = direction === "up" ? versions.migrationFrom(from, to) : versions.migrationDownTo(to);
    const previous = host.flags() & FLAG_DESCRIPTION ? readDescription(input.bytes()) : undefined;
    const run = () => runStep(cx, migrate, { from, to, argument: input.argument() }, previous, cursor);
    if (tag === Tag.describeInputs) return `\0${describeInputs(run)}`;
    const nextCursor = run();
    return nextCursor === undefined ? "\0" : `\x02${nextCursor}`;
  });
}

/**
 * Reads the number and the cursor of a migration's step. Returns `undefined` for the first step, whose cursor is
 * unused.
 */
function readCursor(input: Input): Bytes | undefined {
  const stepNumber = input.integer(4);
  const cursor = input.bytes();
  return stepNumber === 0 ? undefined : cursor;
}

/** Returns the handler for each export. The library registers them with the runtime. */
export function exportsOf(
  module: Module,
  versions: StateVersions,
  commands: Calls,
  queries: Calls,
): QuorateRegistration["exports"] {
  const cx = Object.freeze(new Context());
  const readContext = Object.freeze(new ReadContext());
  const runRules = ruleRunner(module, commands);
  const otherEvent = hook((tag) => {
    const input = new Input();
    return `\0${tag === Tag.rules ? runRules(input) : runEvent(module, versions, cx, tag, input)}`;
  });
  const timer = firedTimer(cx);
  const conversion = (direction: "from-json" | "to-json") => (kind: number) => {
    try {
      // The payload of a call is JSON already. So both directions only encode it again, in its canonical form.
      if (kind === PayloadKind.command) return commands.normalized();
      if (kind === PayloadKind.query) return queries.normalized();
      return `\0${convertPayload(kind, direction)}`;
    } catch (error) {
      return refused(error, false);
    }
  };
  const handlers: QuorateRegistration["exports"] = {
    quorate_apply: (tag) => {
      if (tag === Tag.command) return commands.run(cx, 0);
      return tag === Tag.timer ? timer(tag) : otherEvent(tag);
    },
    quorate_query: withInvariants(module.invariants, readContext, () => queries.run(readContext, 0)),
    quorate_init: hook(() => {
      // The argument may begin with this cluster's partition number, which `installPlace` stores and removes. An
      // argument that nobody reads is not decoded, so it need not be UTF-8.
      const readsArgument = module.init || partitioning.isUsed;
      const argument = readsArgument ? installPlace(new Input().argument()) : "";
      synchronous(module.init?.(cx, argument));
      startSchedules();
      return "\0";
    }),
    quorate_migrate: migration(cx, "up", versions),
    quorate_migrate_down: migration(cx, "down", versions),
    quorate_check_data: hook((tag) => {
      const input = new Input();
      try {
        if (tag === Tag.listEntries) return `\0${listEntries(input.bytes(), input.rest())}`;
        return `\0${checkData(input.rest())}`;
      } catch (error) {
        throw errorOfCheck(error);
      }
    }),
    quorate_payload_from_json: conversion("from-json"),
    quorate_payload_to_json: conversion("to-json"),
    // `prepare` gets the previous version's description of its indexes, and the cursor of the step.
    _quorate_prepare: hook((tag) => {
      const input = new Input();
      return tag === Tag.describeIndexes ? `\0${describeIndexes()}` : prepare(input.bytes(), input.rest());
    }),
  };
  // Without these exports, nodes refuse users before anything reaches the log.
  if (commands.isOpenToUsers || queries.isOpenToUsers) {
    handlers._quorate_user_command = userCall(commands, Context);
    handlers._quorate_user_query = userCall(queries, ReadContext);
  }
  return handlers;
}
