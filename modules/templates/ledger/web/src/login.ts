// Signs the user in: at an OpenID Connect provider, or as a test user of `quorate dev`.
// Each tab has a user of its own.

import { ErrorResponse, UserManager } from "oidc-client-ts";

export interface Login {
  /** The name of the user who is signed in. */
  name: string | undefined;
  /** Loads the page again, after the user has signed in. Only test users choose their name. */
  signIn(name: string): Promise<void>;
  signOut(): Promise<void>;
  /** Returns the token for a call. `wasRefused` is true if a node has refused the last one. */
  token(wasRefused: boolean): Promise<string>;
}

const settings = import.meta.env;
export const hasTestUsers = !settings.VITE_ISSUER;

export function restoreLogin(): Promise<Login> {
  return hasTestUsers ? testLogin() : providerLogin();
}

async function testLogin(): Promise<Login> {
  const name = sessionStorage.getItem("test-user") ?? undefined;
  return {
    name,
    async signIn(chosen) {
      sessionStorage.setItem("test-user", chosen);
      location.reload();
    },
    async signOut() {
      sessionStorage.removeItem("test-user");
      location.reload();
    },
    token: async () => `dev:${name}`,
  };
}

/** Uses the authorization code flow with PKCE. */
async function providerLogin(): Promise<Login> {
  const page = location.origin + location.pathname;
  const manager = new UserManager({
    authority: settings.VITE_ISSUER,
    client_id: settings.VITE_CLIENT_ID,
    scope: settings.VITE_SCOPE,
    extraQueryParams: Object.fromEntries(new URLSearchParams(settings.VITE_SIGN_IN_PARAMETERS)),
    redirect_uri: page,
    post_logout_redirect_uri: page,
    // `token` below renews an expired token on demand. Unlike a timer, that works after the device has slept.
    automaticSilentRenew: false,
  });
  // After a sign-in, the provider sends the user back here, with its answer in the parameters of the URL.
  const answer = location.href;
  if (new URL(answer).searchParams.has("state")) {
    history.replaceState(null, "", page);
    await manager.signinCallback(answer);
  }

  async function renew(): Promise<string> {
    try {
      return (await manager.signinSilent())?.access_token ?? "";
    } catch (error) {
      // An `ErrorResponse` means that the provider has ended the sign-in, so the user must sign in again.
      // After other errors, such as no network, the next try may work.
      if (error instanceof ErrorResponse) await manager.removeUser().then(() => location.reload());
      throw error;
    }
  }

  // A refresh token may work only once, so all requests wait for the same renewal.
  let renewal: Promise<string> | undefined;
  const profile = (await manager.getUser())?.profile;
  return {
    name: profile?.name ?? profile?.preferred_username ?? profile?.sub,
    signIn: () => manager.signinRedirect(),
    async signOut() {
      // If the provider has no page for signing out, only this tab forgets the user.
      await manager.signoutRedirect().catch(() => manager.removeUser().then(() => location.reload()));
    },
    async token(wasRefused) {
      const user = await manager.getUser();
      if (user !== null && !user.expired && !wasRefused) return user.access_token;
      renewal ??= renew().finally(() => {
        renewal = undefined;
      });
      return renewal;
    },
  };
}
