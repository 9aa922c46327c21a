// The tokens of a client, and the users that they name.
//
// A program has a fixed token, or a function that returns the token of the user who is signed in. That
// user can change while a command is being repeated.
//
// A command runs as the user who made it, or not at all. So it keeps its first token in all attempts.
// If a node refuses that token, the command takes a new token only if it names the same user.
//
// Live queries and stores *watch* the results of the token function, and so learn that the user has changed.

import type { QuorateClientOptions } from "./client.ts";
import { CallContext } from "./contexts.ts";
import { harmlessFailure } from "./errors.ts";

/** A fixed token, the promise of the token function, or `undefined` for a client without a token. */
type PendingToken = string | undefined | Promise<string>;

/** Returns the token if a command may be sent with it, and throws otherwise. */
type TokenCheck = (token: string) => string | Promise<string>;

interface TokenWatcher {
  readonly context: CallContext;
  readonly onToken: (token: string) => void;
}

class ClientTokens {
  /** The newest result of the token function. It is a new object after each call of the function. */
  newest: { readonly token: string; readonly wasAwaited: boolean } | undefined;
  /** Is set during `withCheck`. */
  private ownCheck: TokenCheck | undefined;
  /** The checks of all running calls of `withLastingCheck`. */
  private readonly lastingChecks = new Set<TokenCheck>();
  private readonly watchers = new Set<TokenWatcher>();
  private readonly source: QuorateClientOptions["token"];

  constructor(source: QuorateClientOptions["token"]) {
    this.source = source;
  }

  /** True if the program has a function that can replace a refused token. */
  get isRenewable(): boolean {
    return typeof this.source === "function";
  }

  /** Returns the token for a request. `wasRefused` tells the function not to use its cache. */
  current({ wasRefused }: { wasRefused: boolean }): PendingToken {
    const { source } = this;
    if (typeof source !== "function") return source;
    return this.callTokenFunction(() => source(wasRefused));
  }

  /**
   * Passes the result of each later call of the token function to `onToken`, before any request gets it.
   * Returns the function that ends this.
   */
  watch(onToken: (token: string) => void): () => void {
    const watcher = { context: CallContext.current(this), onToken };
    this.watchers.add(watcher);
    return () => this.watchers.delete(watcher);
  }

  /** Runs `begin`. The commands that it makes before it returns must pass `check` with each token. */
  withCheck<T>(check: TokenCheck, begin: () => T): T {
    const outerCheck = this.ownCheck;
    this.ownCheck = check;
    try {
      return begin();
    } finally {
      this.ownCheck = outerCheck;
    }
  }

  /**
   * Like `withCheck`, for a function that may also make commands after an `await`. JavaScript does not tell
   * the origin of such a command. So until `run` has ended, each command without a check of its own
   * must name the user with whom `run` began.
   */
  async withLastingCheck<T>(check: TokenCheck, run: () => Promise<T>): Promise<T> {
    const current = this.current({ wasRefused: false });
    if (typeof current !== "object") return run();
    const first = current.then(check);
    // A failure matters only if a command follows.
    first.catch(() => {});
    const lastingCheck = async (token: string) => {
      const earlier = await first;
      // A visitor may sign in for a command.
      return earlier === "visitor" ? token : requireSameUser(token, earlier);
    };
    this.lastingChecks.add(lastingCheck);
    try {
      return await this.withCheck(check, run);
    } finally {
      this.lastingChecks.delete(lastingCheck);
    }
  }

  /** The check for a command that begins now. */
  get check(): TokenCheck | undefined {
    if (this.ownCheck !== undefined || this.lastingChecks.size === 0) return this.ownCheck;
    const checks = [...this.lastingChecks];
    return (token) => Promise.all(checks.map((check) => check(token))).then(() => token);
  }

  /**
   * Returns a new token for a command whose token was refused. Throws if it names a different user.
   *
   * Some tokens name no user, such as that of a visitor, so there is nothing to compare. Such a token is
   * replaced only if the refused attempt was the first one. Later, somebody else may have signed in.
   */
  async renewed(
    refused: PendingToken,
    { isFirstAttempt }: { isFirstAttempt: boolean },
  ): Promise<string> {
    const oldToken = (await refused) ?? "";
    const newToken = (await this.current({ wasRefused: true })) ?? "";
    if (newToken === oldToken) return newToken;
    const user = userOf(oldToken);
    if (user === undefined && isFirstAttempt) return newToken;
    // If the old token names no user, no new token can match, so this throws.
    return requireUser(newToken, user);
  }

  private async callTokenFunction(call: () => unknown): Promise<string> {
    // A slow result may be the previous user's token, which says nothing to a watcher that begins meanwhile.
    const watchers = [...this.watchers].filter(({ context }) => context.isCurrent());
    let token: unknown;
    let wasAwaited: boolean;
    try {
      token = call();
      // Wait only for a promise, so that a plain token is in `newest` before the user can change.
      wasAwaited = typeof token === "object" && token !== null;
      if (wasAwaited) token = await token;
    } catch (error) {
      throw harmlessFailure("no-token", `the token function failed: ${error}`, "call");
    }
    // `null` means that nobody is signed in. Such a visitor needs a token too, because `quorate dev`
    // treats a request without a token as that of a trusted client.
    if (token === null) token = "visitor";
    if (typeof token !== "string" || token === "") {
      throw harmlessFailure("no-token", "the token function returned no token", "call");
    }
    this.newest = { token, wasAwaited };
    for (const watcher of watchers) {
      if (this.watchers.has(watcher)) watcher.onToken(token);
    }
    return token;
  }
}

/** Returns `token` if it names `user`, and throws otherwise. */
function requireUser(token: string, user: string | undefined): string {
  if (user !== undefined && userOf(token) === user) return token;
  const message = "the user who made this command is no longer signed in";
  throw harmlessFailure("other-user", message, "call");
}

/** Returns `token` if it equals `earlier` or names the same user, and throws otherwise. */
function requireSameUser(token: string, earlier: string): string {
  return token === earlier ? token : requireUser(token, userOf(earlier));
}

/**
 * Returns the subject of a JWT, or the name in a test user's token `dev:NAME?CLAIMS`. This does not
 * verify the token. The node does that.
 */
function userOf(token: string): string | undefined {
  if (token.startsWith("dev:")) {
    const [name = ""] = token.slice("dev:".length).split("?");
    // The name is percent-encoded. Unlike `decodeURIComponent`, this never throws for invalid bytes.
    const decodeEscapes = (escapes: string) =>
      fromUtf8Bytes(escapes.replace(/%(..)/g, (_, hex) => String.fromCharCode(Number(`0x${hex}`))));
    return name.replace(/(%[0-9a-f]{2})+/gi, decodeEscapes);
  }
  const { sub } = claimsOfToken(token);
  return typeof sub === "string" ? sub : undefined;
}

/** Returns a name that all tokens of one user have. All secrets of clients count as one sender. */
function senderOf(token: string): string {
  const user = userOf(token);
  if (user !== undefined) return `user ${user}`;
  return token === "visitor" ? "visitor" : "client";
}

/** Tells if a token has this id, or has it in any other claim, such as an email address. */
function mentionsUser(token: string, user: string | null | undefined): boolean {
  return (
    typeof user === "string" &&
    [userOf(token), ...Object.values(claimsOfToken(token))].includes(user)
  );
}

function claimsOfToken(token: string): Record<string, unknown> {
  try {
    const [, base64Url = ""] = token.split(".");
    const base64 = base64Url.replace(/-/g, "+").replace(/_/g, "/");
    return Object(JSON.parse(fromUtf8Bytes(atob(base64))));
  } catch {
    return {};
  }
}

/** Decodes UTF-8 from a string that has one character for each byte. */
function fromUtf8Bytes(bytes: string): string {
  return new TextDecoder().decode(Uint8Array.from(bytes, (byte) => byte.charCodeAt(0)));
}

export {
  ClientTokens,
  mentionsUser,
  type PendingToken,
  requireSameUser,
  requireUser,
  senderOf,
  type TokenCheck,
  userOf,
};
