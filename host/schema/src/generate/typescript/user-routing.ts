// Sends a call to its partition, also if its partition key is the id of the user.
//
// The token names the user, but the program's token function may need time. Such a call *waits* before it joins the
// queue of a partition. To keep the order of commands, all later commands wait behind it, in a *line*.
//
// If the token function fails, the call goes to the first partition. It then fails as it would on a single cluster.
//
// The *scope* is the part of the service that the client calls, and the *route* of a call chooses a partition in it.

import { appliedAtFirst, ClientCall, type LinkOptions } from "./client-call.ts";
import { QuorateError } from "./errors.ts";
import { sleep } from "./platform.ts";
import { CallRoute, keyOfCall } from "./routes.ts";
import type { PartitionScope } from "./scopes.ts";
import type { ClientTokens } from "./tokens.ts";

/** The longest time that a timer can have, in milliseconds. */
const TIMER_TIME_MAX = 2 ** 31 - 1;

/**
 * Resolves once all waiting commands of a client have joined their queues. The key is the client's tokens, which the
 * clients of its partitions share. There is no entry while no command waits.
 */
const WAITING_COMMANDS = new WeakMap<ClientTokens, Promise<unknown>>();

/** Runs a command or query in its partition. It starts at once, unless it must wait for its token or in the line. */
function sendCall(
  scope: PartitionScope,
  kind: "command" | "query",
  path: string,
  content: unknown,
  options: LinkOptions,
): Promise<unknown> {
  const { tokens } = scope;
  // This only goes into errors, where it tells if the command may have taken effect.
  const applied = appliedAtFirst(kind, options);
  const route = new CallRoute(scope, keyOfCall(kind, path, content, applied));
  // A call that has no partition fails here, before it runs the token function. If the key is the user's id, this
  // choice is only a guess, and is repeated with the token.
  const partition = route.choose(undefined, applied);
  const call = new ClientCall(kind, path, content, options, tokens);
  const earlier = kind === "command" ? WAITING_COMMANDS.get(tokens) : undefined;
  if (earlier === undefined) {
    if (!route.needsUser) return call.runAlong(route, partition);
    // The token is a promise while the token function runs. Any other token can be used at once.
    if (typeof call.token !== "object")
      return call.runAlong(route, route.choose(call.token, applied));
  }

  const { signal } = options;
  // Waits for the token and for the earlier commands, but not beyond the call's deadline.
  const sendWhenReady = async (leaveLine: () => void) => {
    try {
      // A failure of the token function is reported by the first attempt.
      const knownToken = Promise.resolve(call.token).catch(() => undefined);
      const timeLeft = call.deadline - Date.now();
      const isReady = await settlesInTime(Promise.all([earlier, knownToken]), timeLeft, signal);
      const token = isReady ? await knownToken : undefined;
      if (signal?.aborted) throw new QuorateError("aborted", "the call was cancelled", applied);
      if (!isReady)
        throw new QuorateError("timeout", "the token function does not return", applied);
      // Without `await`, because later commands may follow as soon as this one is in its queue.
      return call.runAlong(route, route.choose(token, applied));
    } finally {
      leaveLine();
    }
  };
  return sendWhenReady(kind === "command" ? joinLine(tokens) : () => {});
}

/**
 * Puts a command at the end of the line, and returns the function with which it leaves. A later command goes on only
 * when this one and all before it have left.
 */
function joinLine(tokens: ClientTokens): () => void {
  let leave = () => {};
  const hasLeft = new Promise<void>((resolve) => {
    leave = resolve;
  });
  const line: Promise<unknown> = Promise.all([WAITING_COMMANDS.get(tokens), hasLeft]).then(() => {
    if (WAITING_COMMANDS.get(tokens) === line) WAITING_COMMANDS.delete(tokens);
  });
  WAITING_COMMANDS.set(tokens, line);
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
