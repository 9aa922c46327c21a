// The tokens of a client, and the users that they name.
//
// A command runs as the user who made it, or not at all. So it keeps its first token in all
// attempts. If a node refuses this token, the command takes a new one only of the same user.

import type { QuorateClientOptions } from "./client.ts";
import { AttemptFailure } from "./errors.ts";

/** A promise while the token function runs, and `undefined` for a client without a token. */
type PendingToken = string | undefined | Promise<string>;

class ClientTokens {
  /** The newest result of the token function. Each one is a new object. */
  newest: { readonly token: string } | undefined;
  private readonly source: QuorateClientOptions["token"];

  constructor(source: QuorateClientOptions["token"]) {
    this.source = source;
  }

  get isRenewable(): boolean {
    return typeof this.source === "function";
  }

  present(wasRefused: boolean): PendingToken {
    const { source } = this;
    return typeof source === "function" ? this.ask(() => source(wasRefused)) : source;
  }

  /** Returns the first token of a command. It must be that of `user`, if this is known. */
  first(user: string | undefined): PendingToken {
    const token = this.present(false);
    if (user === undefined || typeof token !== "object") return token;
    return token.then((known) => requireUser(known, user));
  }

  /**
   * Replaces the refused token of a command. A token that names no user, such as that of a visitor,
   * is replaced only at the first attempt. Later, somebody else may have signed in.
   */
  async renewed(refused: PendingToken, isFirstAttempt: boolean): Promise<string> {
    const old = (await refused) ?? "";
    const token = (await this.present(true)) ?? "";
    const user = userOf(old);
    if (token === old || (user === undefined && isFirstAttempt)) return token;
    return requireUser(token, user);
  }

  private async ask(source: () => unknown): Promise<string> {
    let token: unknown;
    try {
      token = await source();
    } catch (error) {
      throw new AttemptFailure("no-token", `the token function failed: ${error}`, "call", true);
    }
    // Without any token, `quorate dev` would take the page for a client.
    if (token === null) token = "visitor";
    if (typeof token !== "string" || token === "") {
      throw new AttemptFailure("no-token", "the token function returned no token", "call", true);
    }
    this.newest = { token };
    return token;
  }
}

function requireUser(token: string, user: string | undefined): string {
  if (user !== undefined && userOf(token) === user) return token;
  const message = "the user who made this command is no longer signed in";
  throw new AttemptFailure("other-user", message, "call", true);
}

/** Returns the subject of a JWT, or the name of a test user. The node checks the token. */
function userOf(token: string): string | undefined {
  if (token.startsWith("dev:")) return token.slice("dev:".length).split("?")[0];
  try {
    const claims = token.split(".")[1]?.replace(/-/g, "+").replace(/_/g, "/");
    const { sub } = JSON.parse(atob(claims ?? ""));
    return typeof sub === "string" ? sub : undefined;
  } catch {
    return undefined;
  }
}

export { ClientTokens, type PendingToken, userOf };
