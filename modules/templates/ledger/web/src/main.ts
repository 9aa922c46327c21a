// Connects the page to the module: it signs the user in, shows the accounts and the selected account's
// statement through live queries, and handles the forms. `quorate dev --watch` writes client.ts.
//
// The handler of a form returns the text to show below that form, or "" for none.

import Ledger, { QuorateError } from "./client";
import { hasTestUsers, restoreLogin } from "./login";
import { formatCents, parseCents } from "./money";
import * as view from "./view";

const STATEMENT_ENTRIES = 12;

async function main(): Promise<void> {
  const login = await restoreLogin();
  if (login.name === undefined) {
    view.showSignIn(hasTestUsers);
    view.onSubmit("sign-in", (field) => login.signIn(field("user")).then(() => ""));
    return;
  }
  view.showUser(login.name, login.signOut);
  const ledger = new Ledger(import.meta.env.VITE_NODES.split(","), { token: login.token });

  let selected: string | undefined;
  // Ends the live query for the statement, when a different account is selected.
  let statement = new AbortController();
  function select(account: string | undefined): void {
    selected = account;
    statement.abort();
    view.showTrouble("statement", undefined);
    if (account === undefined) return;
    view.showSelected(account);
    statement = new AbortController();
    const { signal } = statement;
    follow("statement", signal, async (options) => {
      for await (const page of ledger.live.statement({ account, limit: STATEMENT_ENTRIES }, options)) {
        view.showTrouble("statement", undefined);
        view.showEntries(page.items, Boolean(page.next));
      }
    });
  }

  follow("accounts", new AbortController().signal, async (options) => {
    for await (const accounts of ledger.live.accounts({ ...options, onConnection: view.showConnection })) {
      view.showTrouble("accounts", undefined);
      view.showAccounts(accounts, select);
      const names = Object.keys(accounts);
      const wanted = names.find((name) => name === selected) ?? names[0];
      if (wanted !== selected) select(wanted);
    }
  });

  for (const form of ["welcome", "open"]) {
    view.onSubmit(form, async (field) => {
      // The names of users' accounts begin with `@`.
      await ledger.open({ account: field("account").replace(/^@?/, "@") });
      return "";
    });
  }

  // If the outcome of a transfer is unknown, sending it again uses the same idempotency key.
  const keys = new Map<string, string>();
  view.onSubmit("send", async (field) => {
    const transfer = { from: selected ?? "", to: field("to"), amount: parseCents(field("amount")) };
    const id = JSON.stringify([transfer.from, transfer.to, String(transfer.amount)]);
    const key = keys.get(id) ?? crypto.randomUUID();
    keys.set(id, key);
    try {
      await ledger.transfer(transfer, { key });
    } catch (error) {
      if (error instanceof QuorateError && error.applied === "unknown") {
        throw new Error(
          "This transfer is not confirmed. Send it again from this tab: it will happen only once.",
        );
      }
      keys.delete(id);
      throw error;
    }
    keys.delete(id);
    return `Sent ${formatCents(transfer.amount)} to ${transfer.to}.`;
  });
}

/** Runs the loop of a live query until `signal` ends it. Shows its errors, and starts it again after them. */
async function follow(
  name: string,
  signal: AbortSignal,
  loop: (options: { signal: AbortSignal; timeout: number }) => Promise<void>,
): Promise<void> {
  while (!signal.aborted) {
    try {
      // Without a timeout, the client keeps reconnecting instead of ending the loop.
      await loop({ signal, timeout: Number.POSITIVE_INFINITY });
    } catch (error) {
      view.showTrouble(name, error);
      // Wait 2 to 5 s. The time is random, so that the pages of all users do not come back together.
      await new Promise((resolve) => setTimeout(resolve, 2000 + 3000 * Math.random()));
    }
  }
}

// If the start fails, for example because the provider has refused the sign-in, offer another try.
main().catch((error) => {
  view.showTrouble("sign-in", error);
  view.showSignIn(false);
  view.onSubmit("sign-in", () => restoreLogin().then((login) => login.signIn("").then(() => "")));
});
