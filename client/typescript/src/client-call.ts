// One command or query of the program, from its beginning to its outcome.
//
// A *link* is the client's connection to one cluster. Every attempt goes through a queue of a link, which
// batches it with other calls (`batching.ts`). A *turn* is a call's position in that queue.
//
// After a failure, `retries.ts` decides if and when the next attempt follows. After a refusal, the call's
// *route* may send it on to a different partition (`routes.ts`).
//
// A command that moves to a different link must not be overtaken by later commands. Suppose that command A
// is still pending at the old cluster after a split, and the later command B goes to the new cluster. A
// then *reserves* a turn in the new queue, and B waits behind it. If the old cluster refuses A, A moves to
// that turn. Otherwise A drops the turn when it ends.

import type { QueuedCall } from "./batching.ts";
import type { Options } from "./client.ts";
import { CallContext } from "./contexts.ts";
import { AttemptFailure, QuorateError } from "./errors.ts";
import type { ClusterLink } from "./link.ts";
import type { ModuleTypes } from "./module-types.ts";
import type { PartitionClient } from "./partitions.ts";
import { randomDigits, sleep } from "./platform.ts";
import { CallRetries, TIMEOUT } from "./retries.ts";
import type { CallRoute } from "./routes.ts";
import { decode, encode, parse, resultShape, shapeOf } from "./shapes.ts";
import type { ClientTokens, PendingToken, TokenCheck } from "./tokens.ts";

/** No node takes a larger body. On a slow network, the node's refusal would come too late. */
const BODY_BYTES_MAX = 4 << 20;
/**
 * Longest timeout of a command without an idempotency key, in milliseconds. The cluster recognises the
 * repeat of such a command by a number that the queue gives it. But the cluster remembers these numbers
 * only for minutes, whereas it remembers an idempotency key for hours.
 */
const KEYLESS_TIMEOUT_MAX = 240_000;

/** The options of a call, and those that only a `QuorateStore` sets. */
interface LinkOptions extends Options {
  /** Gets each partition to which the call goes. */
  $onPartition?: (partition: PartitionClient) => void;
}

/**
 * Tells if a new call may have been applied already. With the program's idempotency key that is unknown,
 * because another process may have run the command.
 */
function appliedAtFirst(kind: "command" | "query", options: Options): "no" | "unknown" {
  return kind === "command" && options.key ? "unknown" : "no";
}

class ClientCall {
  readonly body: string;
  readonly deadline: number;
  readonly context: CallContext;
  /** The idempotency key, or empty. */
  key = "";
  token: PendingToken;
  private readonly kind: "command" | "query";
  /** `/NAME`, or empty if the body is the whole command or query. */
  private readonly functionPath: string;
  private readonly options: LinkOptions;
  private readonly types: ModuleTypes;
  private readonly tokenCheck: TokenCheck | undefined;
  private attempts = 0;
  private reservedTurns: Map<ClusterLink, QueuedCall> | undefined;

  /** The call keeps the arguments and the user that it has now, however long it must wait. */
  constructor(
    kind: "command" | "query",
    functionPath: string,
    content: unknown,
    options: LinkOptions,
    { tokens, types }: { tokens: ClientTokens; types: ModuleTypes },
  ) {
    const { timeout = TIMEOUT } = options;
    const applied = appliedAtFirst(kind, options);
    this.context = CallContext.current(tokens);
    this.kind = kind;
    this.functionPath = functionPath;
    this.options = options;
    this.types = types;
    this.deadline = Date.now() + timeout;
    this.body =
      content === undefined
        ? ""
        : encode(types, content, shapeOf(types, kind + functionPath), applied);
    if (options.signal?.aborted)
      throw new QuorateError("aborted", "the call was cancelled", applied);
    if (this.body.length > BODY_BYTES_MAX) {
      throw new QuorateError("too-large", `a call has at most ${BODY_BYTES_MAX} bytes`, applied);
    }
    if (kind === "command") {
      // No header can carry such a key, so a repeat would run the command again.
      if (typeof options.key === "string" && options.key.trim() === "") {
        throw new QuorateError("invalid-request", "the idempotency key is empty", "no");
      }
      const outlastsItsNumber = timeout > KEYLESS_TIMEOUT_MAX;
      this.key = options.key || (outlastsItsNumber ? randomDigits() : "");
      this.tokenCheck = tokens.check;
    }
    this.token = this.checked(tokens.current({ wasRefused: false }));
  }

  /** The path for a request with only this call. */
  get path(): string {
    return (this.kind === "command" ? "/v1/call" : "/v1/query") + this.functionPath;
  }

  /** Runs the call at one link, and returns its result. */
  async runAt(link: ClusterLink): Promise<unknown> {
    const turn = this.newTurn(link);
    try {
      return this.readResult(await this.repeat(turn));
    } finally {
      this.leave(turn);
    }
  }

  /** Runs the call at `first`, or wherever its route leads from there. Returns its result. */
  async runAlong(route: CallRoute, first: PartitionClient): Promise<unknown> {
    // A partition key is *unchecked* if the program gave it only to `partitionOf(key)`, so that the module
    // never sees it. When the old cluster refuses such a command after a split, the command moves to the
    // new one. It may have run already, if a proxy has sent its request twice. Give it an idempotency key,
    // so that the new cluster can recognise the repeat.
    if (this.kind === "command" && route.hasUncheckedKey) this.key ||= `quorate-${randomDigits()}`;
    let partition = first;
    let turn = this.newTurn(route.scope.linkTo(first));
    try {
      for (;;) {
        this.options.$onPartition?.(partition);
        // The requests name the partition that they expect, such as `2 of 4`.
        turn.place = partition.place;
        try {
          return this.readResult(await this.repeat(turn));
        } catch (error) {
          partition = this.nextPartition(route, error, partition, turn);
        }
        if (partition.link !== turn.queue.link) turn = this.move(turn, partition.link);
        if (this.options.signal?.aborted) throw turn.retries.cancelled();
        turn.retries.checkDeadline();
      }
    } finally {
      this.leave(turn);
    }
  }

  /** Holds up the later commands at `link`, until this command has moved or ended. */
  reserveTurnAt(link: ClusterLink): void {
    this.reservedTurns ??= new Map();
    if (!this.reservedTurns.has(link)) this.reservedTurns.set(link, this.newTurn(link));
  }

  /** Asks the route where the call goes after `error` at `partition`. Throws if it goes nowhere. */
  private nextPartition(
    route: CallRoute,
    error: unknown,
    partition: PartitionClient,
    turn: QueuedCall,
  ): PartitionClient {
    // The route needs the token of the last request, because the user's id may be the partition key.
    const token = turn.requests[turn.requests.length - 1]?.token;
    if (this.kind === "query") return route.follow(error, partition, token);
    return route.followWithCommand(error, partition, token, turn.retries);
  }

  private newTurn(link: ClusterLink): QueuedCall {
    const { kind, options } = this;
    const retries = new CallRetries(link, this.deadline, appliedAtFirst(kind, options));
    return link.queueFor(kind, options, this.context).add(this, retries);
  }

  /** Leaves a queue where the call has had no effect, and returns its turn at `link`. */
  private move(turn: QueuedCall, link: ClusterLink): QueuedCall {
    // Earlier commands may have been refused too, although their refusals have not arrived yet. They
    // reserve their turns first, so that this command does not overtake them.
    turn.queue.reserveTurnsAt(link, { before: turn });
    const next = this.reservedTurns?.get(link) ?? this.newTurn(link);
    this.reservedTurns?.delete(link);
    this.leave(turn);
    return next;
  }

  /** Gives up `turn`, and all reserved turns. */
  private leave(turn: QueuedCall): void {
    turn.queue.remove(turn);
    for (const reserved of this.reservedTurns?.values() ?? []) reserved.queue.remove(reserved);
    this.reservedTurns = undefined;
  }

  private readResult(text: string): unknown {
    const resultKind = this.kind === "command" ? "response" : "answer";
    return decode(this.types, parse(text), resultShape(this.types, resultKind, this.functionPath));
  }

  /** Repeats the call in one queue until it has an outcome, and returns the JSON of its result. */
  private async repeat(turn: QueuedCall): Promise<string> {
    const { signal, onIndex } = this.options;
    const { queue, retries } = turn;
    const { tokens } = queue.link;
    const isQuery = this.kind === "query";
    const cancel = () => queue.abandonAttempt(turn);
    signal?.addEventListener("abort", cancel);
    try {
      let hasJustRenewedToken = false;
      for (;;) {
        this.attempts += 1;
        // The queue waits for the token. For a command, that wait includes the opening of its session.
        const token = isQuery ? this.token : queue.link.afterSessionOpens(this.token);
        const result = await queue.send(turn, token);
        if ("text" in result) {
          onIndex?.(result.index);
          return result.text;
        }
        const { error } = result;
        if (!(error instanceof AttemptFailure)) throw error;

        // A refused token is replaced at once, but not twice in a row.
        const mustRenewToken: boolean =
          error.needsToken && !hasJustRenewedToken && tokens.isRenewable;
        hasJustRenewedToken = mustRenewToken;
        if (!mustRenewToken) {
          // This throws, and so ends the loop, if no further attempt may follow.
          const backoff = retries.failed(error, signal);
          await sleep(backoff, signal);
          // The request of a slow attempt keeps running, and may have brought the outcome by now. That
          // outcome counts even after the deadline.
          if (turn.outcome === undefined) retries.checkDeadline();
        }
        if (signal?.aborted) throw retries.cancelled();
        this.token = this.nextToken(tokens, { wasRefused: mustRenewToken });
      }
    } finally {
      signal?.removeEventListener("abort", cancel);
    }
  }

  /** A query takes the current token for each attempt. A command keeps its token until it is refused. */
  private nextToken(tokens: ClientTokens, { wasRefused }: { wasRefused: boolean }): PendingToken {
    if (this.kind === "query") return tokens.current({ wasRefused });
    if (!wasRefused) return this.token;
    return this.checked(tokens.renewed(this.token, { isFirstAttempt: this.attempts === 1 }));
  }

  private checked(token: PendingToken): PendingToken {
    // Only a token function gives a promise. A fixed token cannot change its user.
    return this.tokenCheck && typeof token === "object" ? token.then(this.tokenCheck) : token;
  }
}

export { appliedAtFirst, ClientCall, type LinkOptions };
