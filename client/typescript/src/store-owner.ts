// Keeps the commands of a store (`store.ts`) from running as the next user.
//
// A command runs only as the user whom its store knew when the command was made. The program says who that
// is with `userId`. Without it, the store learns its user from the results of the token function. But a
// result that arrives after the command was made may be the next user's token, however soon it arrives.

import { harmlessFailure } from "./errors.ts";
import {
  type ClientTokens,
  mentionsUser,
  requireSameUser,
  requireUser,
  type TokenCheck,
  userOf,
} from "./tokens.ts";

/** The user to whom a store belongs. `null` stands for a visitor, who has not signed in. */
interface QuorateStoreOptions {
  /** The user's id, which is the claim `sub` of their tokens. */
  userId?: string | null | undefined;
  /** Any name of the user, for a program that does not know the id. */
  user?: string | null | undefined;
}

class StoreOwner {
  isClosed = false;
  readonly id: string | null | undefined;
  private readonly tokens: ClientTokens;
  /** The id, or else the program's name for the user. */
  private readonly name: string | null | undefined;
  /** The last token that `learn` has seen. At first, this may be the previous user's token. */
  private seen: ClientTokens["newest"];
  /** The first token that has arrived while the store was open. A named store waits for one with a user. */
  private first: ClientTokens["newest"];
  private hasAskedForToken = false;

  constructor(tokens: ClientTokens, { userId, user }: QuorateStoreOptions) {
    this.tokens = tokens;
    this.id = userId;
    this.name = userId === undefined ? user : userId;
    this.seen = tokens.newest;
  }

  /** A store that has only a name also asks for a token, to know its user before the first command. */
  open(): void {
    this.isClosed = false;
    if (typeof this.name !== "string" || this.id !== undefined || this.hasAskedForToken) return;
    this.hasAskedForToken = true;
    const learn = () => this.learn();
    void Promise.resolve(this.tokens.current({ wasRefused: false })).then(learn, learn);
  }

  /** Notes the newest token. Tokens that arrive while the store is closed belong to the next store. */
  learn(): void {
    const { newest } = this.tokens;
    if (this.isClosed || newest === undefined || newest === this.seen) return;
    this.seen = newest;
    if (typeof this.name !== "string" || userOf(newest.token) !== undefined) this.first ??= newest;
  }

  /** Runs `begin`, which makes a command. It gets the check for all tokens of that command. */
  withTokenCheck<T>(begin: (check: TokenCheck) => T): T {
    let user = this.knownUser();
    const isBeforeFirstToken = this.first === undefined;
    const hasVisitorToken = this.first !== undefined && this.seen?.token === "visitor";
    const isVisitor = this.name === null || (this.name === undefined && hasVisitorToken);
    // A visitor may sign in for a command.
    const maySignIn = isVisitor && !this.isClosed;
    const result = begin((token) => {
      this.learn();
      if (user !== undefined) return requireUser(token, user);
      if (maySignIn) return token;
      const checked = this.checkWithoutUser(token);
      const isDoubtful = this.name === undefined && isBeforeFirstToken && this.first?.wasAwaited;
      return isDoubtful ? this.unlessClosedNow(checked) : checked;
    });
    // A token function that is not asynchronous has returned by now.
    user ??= this.knownUser();
    return result;
  }

  private knownUser(): string | undefined {
    if (typeof this.id === "string") return this.id;
    this.learn();
    const { first, seen } = this;
    if (first === undefined) return undefined;
    // A store without a name follows the token function until it is closed.
    if (typeof this.name !== "string")
      return userOf((this.isClosed ? first : (seen ?? first)).token);
    // The program may have closed the store because this very token is the next user's.
    const isDoubtful = this.isClosed && first.wasAwaited && !mentionsUser(first.token, this.name);
    return isDoubtful ? undefined : userOf(first.token);
  }

  /** A sign-in both ends the wait for a token and closes the store, and a framework may do either first. */
  private async unlessClosedNow(token: string): Promise<string> {
    await new Promise((resolve) => setTimeout(resolve));
    if (!this.isClosed) return token;
    this.first = undefined;
    return requireUser(token, undefined);
  }

  /** Checks the token of a command that was made before the store knew its user. */
  private checkWithoutUser(token: string): string {
    if (typeof this.name === "string") {
      const isSecretOfClient = userOf(token) === undefined && token !== "visitor";
      if (isSecretOfClient || mentionsUser(token, this.name)) return token;
      const message = `the token may not be that of ${this.name}; pass the id in the token as \`userId\``;
      throw harmlessFailure("other-user", message, "call");
    }
    // A store without a name belongs to the user of its first token. If it was closed earlier, it has none.
    if (this.first === undefined) return requireUser(token, undefined);
    if (!this.isClosed && userOf(this.first.token) === undefined) return token;
    return requireSameUser(token, this.first.token);
  }
}

export { type QuorateStoreOptions, StoreOwner };
