// Keeps a live query at the partition that can answer it.
//
// The subscription of a live query (`live.ts`) joins the connection of one partition. It changes to a
// different connection if that partition is split, or if the module forwards the query (`routes.ts`).
// It counts as disconnected in between.
//
// If the partition key is the user's id, the query first waits for the login token, which names the user.
//
// A subscription belongs to the sender of its first token. It ends as soon as the token function returns
// somebody else's. Only a visitor's subscription goes on, as the user who has signed in.

import type { QuorateLiveQuery } from "./client.ts";
import {
  type AttemptFailure,
  type ForwardedError,
  harmlessFailure,
  QuorateError,
  queryError,
  timeoutFailure,
} from "./errors.ts";
import type { LiveSubscription } from "./live.ts";
import type { PartitionClient } from "./partitions.ts";
import { beforeReturn, sleep } from "./platform.ts";
import type { CallRoute } from "./routes.ts";
import { senderOf, userOf } from "./tokens.ts";
import { settlesInTime } from "./user-routing.ts";

/** A live query without a token counts as disconnected after this many milliseconds, and tries again. */
const LIVE_TOKEN_PATIENCE = 2_000;

/**
 * Maps each generator that `RoutedSubscription.loop` has returned to its subscription. `store.ts` is given only
 * a method such as `client.live.seats`. It calls the method, and looks up the generator here to learn the query.
 */
const SUBSCRIPTIONS = new WeakMap<object, RoutedSubscription>();

/** A subscription with its *route*, which chooses the partition, and chooses again after a refusal. */
class RoutedSubscription {
  readonly subscription: LiveSubscription;
  readonly route: CallRoute;
  /** The partition whose connection serves the subscription. */
  private partition: PartitionClient | undefined;
  /** The only user whose answers the program wants, or `null` for no user. `undefined` if it has not said. */
  private readonly userId: string | null | undefined;
  /** The sender of the subscription's tokens. `undefined` before the first one. */
  private sender: string | undefined;
  private stopWatching = () => {};

  constructor(subscription: LiveSubscription, route: CallRoute, userId?: string | null) {
    this.subscription = subscription;
    this.route = route;
    this.userId = userId;
    subscription.onSplit = () => this.joinAgain();
    subscription.onForward = (forward) => this.followForward(forward);
  }

  /** Returns the program's loop over the answers. The subscription begins when the loop does. */
  loop<T>(): QuorateLiveQuery<T> {
    const { subscription } = this;
    const { signal } = subscription.options;
    const start = () => this.start();
    const stop = () => this.stop();

    async function* answers(): AsyncGenerator<unknown, void, void> {
      if (signal?.aborted) return;
      signal?.addEventListener("abort", stop);
      start();
      try {
        yield* subscription.answers();
      } finally {
        signal?.removeEventListener("abort", stop);
        stop();
      }
    }

    // The `finally` above runs only once a pending `next()` has settled. So also stop as soon as `return()` is called.
    const generator = beforeReturn(answers(), stop);
    SUBSCRIPTIONS.set(generator, this);
    const latest = { get: () => subscription.latest };
    return Object.defineProperty(generator, "latest", latest) as QuorateLiveQuery<T>;
  }

  start(): void {
    this.stopWatching = this.route.scope.tokens.watch((token) => this.checkUser(token));
    this.chooseAndJoin();
  }

  stop(error?: QuorateError): void {
    this.stopWatching();
    this.subscription.end(error);
    this.partition?.live.release(this.subscription);
  }

  private checkUser(token: string): void {
    const earlier = this.sender;
    this.sender = senderOf(token);
    const hasChanged = earlier !== undefined && earlier !== this.sender;
    const user = userOf(token);
    if (this.userId !== undefined && user !== undefined && user !== this.userId) {
      this.endForOtherUser("the token is not that of the user whom `userId` names");
    } else if (hasChanged && earlier !== "visitor") {
      this.endForOtherUser("the user who began this live query is no longer signed in");
    } else if (hasChanged && this.partition !== undefined) {
      this.joinAgain();
    }
  }

  private endForOtherUser(message: string): void {
    this.subscription.latest = undefined;
    this.stop(new QuorateError("other-user", message, "no"));
  }

  private chooseAndJoin(): void {
    if (this.route.needsUser) void this.joinPartitionOfUser();
    else this.joinChosenPartition(undefined);
  }

  private joinAgain(): void {
    this.leavePartition();
    this.chooseAndJoin();
  }

  /**
   * Joins the partition that the route chooses. If there is none, the subscription ends with an error.
   * That happens to a query without a partition key, such as a sum, once the service has been split.
   */
  private joinChosenPartition(token: string | undefined): void {
    try {
      // If `choose` throws, its error says `applied: "no"`, because a query changes nothing.
      this.join(this.route.choose(token, "no"));
    } catch (error) {
      this.subscription.end(queryError(error as QuorateError));
    }
  }

  private join(partition: PartitionClient): void {
    if (this.subscription.hasEnded) return;
    this.partition = partition;
    partition.live.add(this.subscription);
  }

  private leavePartition(): void {
    const { subscription } = this;
    this.partition?.live.release(subscription);
    this.partition = undefined;
    if (!subscription.isConnected) return;
    // Report this like a failed attempt that had no effect, after which the query goes on.
    const failure = harmlessFailure("timeout", "the query changes its partition", "attempt");
    subscription.disconnected(failure, Date.now());
  }

  /**
   * Moves to the partition that the module has named. Returns false if the route cannot go there. The
   * program then gets the forward as an error.
   */
  private followForward(forward: ForwardedError): boolean {
    let next: PartitionClient;
    try {
      next = this.route.follow(forward, this.partition as PartitionClient, undefined);
    } catch {
      return false;
    }
    this.leavePartition();
    this.join(next);
    return true;
  }

  /** Asks for the token until there is one, and then joins the partition of its user. */
  private async joinPartitionOfUser(): Promise<void> {
    const { subscription } = this;
    const since = Date.now();
    while (!subscription.hasEnded) {
      try {
        this.joinChosenPartition(await this.waitForToken(since));
        return;
      } catch (failure) {
        subscription.disconnected(failure as AttemptFailure, since);
        await sleep(LIVE_TOKEN_PATIENCE, undefined);
      }
    }
  }

  /**
   * Returns the current token, or `undefined` if the subscription ends first. While the token function is
   * slow, the subscription counts as disconnected since the time `since`.
   */
  private async waitForToken(since: number): Promise<string | undefined> {
    const token = this.route.scope.tokens.current({ wasRefused: false });
    // The body runs each time that `LIVE_TOKEN_PATIENCE` has passed without a token.
    while (!(await settlesInTime(token, LIVE_TOKEN_PATIENCE, undefined))) {
      if (this.subscription.hasEnded) return undefined;
      const failure = timeoutFailure("the token function does not return", { wasSent: false });
      this.subscription.disconnected(failure, since);
    }
    return token;
  }
}

export { RoutedSubscription, SUBSCRIPTIONS };
