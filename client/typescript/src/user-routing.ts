// Sends a call to its partition, and keeps commands in order if one of them must first wait for a login token.
//
// For example, the partition key of the command `addToCart` is the id of the signed-in user. That id is in the token,
// which comes from the program's *token function*. If this function is asynchronous, the partition is not known until
// it returns. A command `pay` that is called meanwhile must not overtake `addToCart`, so both wait in the *line*.
//
// A command leaves the line when `runAlong` puts it into the send queue of its partition, which keeps the order from
// there on. A query may wait for its token too, but never in the line.

import { appliedAtFirst, ClientCall, type LinkOptions } from "./client-call.ts";
import type { CallContext } from "./contexts.ts";
import { QuorateError } from "./errors.ts";
import { sleep, TIMER_TIME_MAX } from "./platform.ts";
import { CallRoute, keyOfCall } from "./routes.ts";
import type { PartitionScope } from "./scopes.ts";

/**
 * The line of each context (`contexts.ts`), as a promise that resolves once all its waiting commands have joined their
 * queues. There is no entry while no command waits.
 */
const WAITING_COMMANDS = new WeakMap<CallContext, Promise<unknown>>();

/**
 * Runs a command or query in its partition. It starts at once, unless it must wait for its token or in the line.
 * `scope` has the partitions that the client may call, and the call's `route` chooses one of them.
 */
function sendCall(
  scope: PartitionScope,
  kind: "command" | "query",
  path: string,
  content: unknown,
  options: LinkOptions,
): Promise<unknown> {
  // Each error below has the field `applied`, which tells the program whether its command may have taken effect.
  const applied = appliedAtFirst(kind, options);
  const route = new CallRoute(scope, keyOfCall(scope.types, kind, path, content, applied));
  // Choose without a token first, so that a call that has no partition throws before it runs the token function. If
  // the partition key is the user's id, this result is not used, and the choice is repeated with the token.
  const partition = route.choose(undefined, applied);
  const call = new ClientCall(kind, path, content, options, scope);
  const { context, deadline } = call;
  // Only commands wait in the line. `earlier` resolves when all commands that are in it now have left.
  const earlier = kind === "command" ? WAITING_COMMANDS.get(context) : undefined;
  if (earlier === undefined) {
    if (!route.needsUser) return context.keepUntil(call.runAlong(route, partition), deadline);
    // `call.token` is a promise while the token function runs. If it is not a promise, there is nothing to wait for.
    if (typeof call.token !== "object")
      return context.keepUntil(call.runAlong(route, route.choose(call.token, applied)), deadline);
  }

  const { signal } = options;
  const leaveLine = kind === "command" ? joinLine(context) : undefined;
  // Waits for the token and for the earlier commands, but not beyond the call's deadline.
  const sendWhenReady = async () => {
    try {
      // If the token function fails, go on without a token, which selects the first partition. The attempt to send
      // the call then reports the failure, as it would with a single cluster.
      const knownToken = Promise.resolve(call.token).catch(() => undefined);
      const timeLeft = deadline - Date.now();
      const isReady = await settlesInTime(Promise.all([earlier, knownToken]), timeLeft, signal);
      const token = isReady ? await knownToken : undefined;
      if (signal?.aborted) throw new QuorateError("aborted", "the call was cancelled", applied);
      if (!isReady)
        throw new QuorateError("timeout", "the token function does not return", applied);
      // Without `await`, so that the command leaves the line as soon as it is in its queue, and not at its response.
      return call.runAlong(route, route.choose(token, applied));
    } finally {
      leaveLine?.();
    }
  };
  return context.keepUntil(sendWhenReady(), deadline);
}

/**
 * Puts a command at the end of the line, and returns the function with which it leaves. A later command goes on only
 * when this one and all before it have left.
 */
function joinLine(context: CallContext): () => void {
  let leave = () => {};
  const hasLeft = new Promise<void>((resolve) => {
    leave = resolve;
  });
  const line: Promise<unknown> = Promise.all([WAITING_COMMANDS.get(context), hasLeft]).then(() => {
    if (WAITING_COMMANDS.get(context) === line) WAITING_COMMANDS.delete(context);
  });
  WAITING_COMMANDS.set(context, line);
  return leave;
}

/** Returns false if the time passes, or `signal` is aborted, before the promise is settled. */
async function settlesInTime(
  promise: unknown,
  milliseconds: number,
  signal: AbortSignal | undefined,
): Promise<boolean> {
  if (signal?.aborted) return false;
  const timer = new AbortController();
  const stopTimer = () => timer.abort();
  signal?.addEventListener("abort", stopTimer);
  const settled = Promise.allSettled([promise]).then(() => true);
  const expired = sleep(Math.min(milliseconds, TIMER_TIME_MAX), timer.signal).then(() => false);
  const isInTime = await Promise.race([settled, expired]);
  stopTimer();
  signal?.removeEventListener("abort", stopTimer);
  return isInTime;
}

export { sendCall, settlesInTime };
