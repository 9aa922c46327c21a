// Keeps the commands of a store (`store.ts`) from running as the next user.
//
// A store belongs to one user, and the program closes it when the user changes. The store learns its user
// from the results of the token function. If that function is asynchronous, even its first result may be
// the next user's token, and may arrive just before the program closes the store.

import { harmlessFailure } from "./errors.ts";
import { sleep } from "./platform.ts";
import {
  type ClientTokens,
  mentionsUser,
  requireSameUser,
  requireUser,
  type TokenCheck,
  userOf,
} from "./tokens.ts";

/** Time that a program gets to close a store after the next user's token has arrived, in milliseconds. */
const STORE_CLOSING_TIME = 100;
/** A token that takes longer than this may come from a new sign-in, in milliseconds. */
const SIGN_IN_TIME_MIN = 1_000;

class StoreOwner {
  isClosed = false;
  private readonly tokens: ClientTokens;
  /** The user as the program names them. This need not be the id in the token. */
  private readonly namedUser: string | null | undefined;
  /** The last token that `learn` has seen. At first, this may be the previous user's token. */
  private seen: ClientTokens["newest"];
  /** The user of the newest token. */
  private user: string | undefined;
  /** The first token. It is *certain* if it cannot be that of the next user. */
  private first:
    | { token: string; isCertain: boolean; isOwn: boolean | Promise<boolean> }
    | undefined;
  private hasAskedForToken = false;

  constructor(tokens: ClientTokens, namedUser: string | null | undefined) {
    this.tokens = tokens;
    this.namedUser = namedUser;
    this.seen = tokens.newest;
  }

  /** Also asks for a token, so that it is known before the first command of a named user. */
  open(): void {
    this.isClosed = false;
    if (typeof this.namedUser !== "string" || this.hasAskedForToken) return;
    this.hasAskedForToken = true;
    const learn = () => this.learn();
    void Promise.resolve(this.tokens.current({ wasRefused: false })).then(learn, learn);
  }

  /** Notes the newest token. Tokens that arrive while the store is closed belong to the next store. */
  learn(): void {
    const { newest } = this.tokens;
    if (this.isClosed || newest === undefined || newest === this.seen) return;
    const { token, wasAwaited } = newest;
    this.seen = newest;
    this.user = userOf(token);
    if (this.first !== undefined) return;
    const isCertain = !wasAwaited || this.user === undefined || mentionsUser(token, this.namedUser);
    const isOwn = isCertain || sleep(STORE_CLOSING_TIME, undefined).then(() => !this.isClosed);
    this.first = { token, isCertain, isOwn };
  }

  /** Returns the check for a command that begins now. */
  newTokenCheck(): TokenCheck {
    this.learn();
    const user = this.isClosed ? undefined : this.user;
    const beganAt = Date.now();
    let awaitsFirstToken = this.first === undefined;
    return async (token) => {
      const mayFollowSignIn = awaitsFirstToken && Date.now() - beganAt > SIGN_IN_TIME_MIN;
      awaitsFirstToken = false;
      this.learn();
      if (user !== undefined) return requireUser(token, user);
      const { first } = this;
      // A store that was closed before it knew its user sends nothing.
      if (first === undefined || !(await first.isOwn)) return requireUser(token, undefined);
      if (mayFollowSignIn && !first.isCertain && typeof this.namedUser === "string") {
        const message = `the command was made for the user ${this.namedUser}, but the token has a different id`;
        throw harmlessFailure("other-user", message, "call");
      }
      // A visitor may sign in for a command.
      if (!this.isClosed && userOf(first.token) === undefined) return token;
      return requireSameUser(token, first.token);
    };
  }
}

export { StoreOwner };
