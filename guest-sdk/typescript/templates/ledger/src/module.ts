// A ledger: accounts, transfers, holds that expire, statements, and payouts by a worker.
//
// A command changes everything or nothing, so money is never lost between two accounts, and a handler can
// throw at any point.
//
// Money leaves an account in two steps. `reserve` moves it from `available` to `held`. Then `send` passes it
// to another account, `debit` removes it, or `giveBack` makes it available again. A hold is such a
// reservation with an id, and a timer that gives the money back.
//
// A payout is a job for a worker, such as `quorate work payouts --exec ./pay`. No payout is both paid and
// refunded. Its money returns only if the bank declines the first attempt. After a timeout or any other
// failure, nobody knows whether the bank has paid. Unless a later attempt succeeds, the money then stays held
// until a person has asked the bank, and calls `confirm-payout` or `refund-payout`.
//
// Users, the people who sign in on a page, can call only the functions with `allow`, and only for their own
// accounts. Clients, the programs with a key of the cluster, can call all of them.

import {
  byteLength,
  type Context,
  command,
  defineModule,
  jobs,
  map,
  query,
  type ReadContext,
  Refusal,
  t,
  timers,
  type User,
} from "quorate";
import {
  Account,
  accounts,
  credit,
  debit,
  Entry,
  entries,
  giveBack,
  ids,
  load,
  owned,
  reserve,
  send,
} from "./accounts.ts";
import {
  ACCOUNTS_PER_USER_MAX,
  AccountExists,
  InvalidName,
  NAME_BYTES_MAX,
  NoDoubtfulPayout,
  NoSuchHold,
  SameAccount,
  TooManyAccounts,
} from "./errors.ts";

/** A gift for the first account of each user. Remove it, and its test, before the money is real. */
export const WELCOME_CENTS = 10_000n;
const STATEMENT_ENTRIES_MAX = 200;

const holds = map("holds", t.u64(), t.object({ account: t.string(), amount: t.u64() }));
const holdEnds = timers("hold-ends", t.u64(), release);

const Payout = t
  .object({ account: t.string(), amount: t.u64(), iban: t.string() })
  .describe("A payment to a bank account.")
  .named("Payout");

const BankAnswer = t
  .union(
    t.object({ paid: t.string() }).describe("Has the bank's reference."),
    t.object({ declined: t.string() }).describe("The bank has not paid, and never will. Has the reason."),
  )
  .describe("Without a definite answer, as after a timeout, the worker must fail the attempt.")
  .named("BankAnswer");

/** The payouts that the bank has declined after an attempt that may have paid, by the id of the job. */
const doubtful = map("doubtful-payouts", t.u64(), Payout);

/** A job may run twice, so the worker must give `job.key` to the bank as an idempotency key. */
export const payouts = jobs("payouts", Payout, {
  returns: BankAnswer,
  // The only client that may do payouts. `quorate access add` generates its identity.
  worker: "payouts",
  onDone(cx, { id, attempt, payload }, answer) {
    if ("paid" in answer) {
      debit(cx, payload.account, payload.amount, { "paid-out": answer.paid });
    } else if (attempt === 1) {
      console.warn(`payout ${id} is declined: ${answer.declined}`);
      giveBack(cx, payload.account, payload.amount);
    } else {
      // The bank may decline a repeat just because an earlier attempt has paid.
      askForDecision(id, answer.declined);
      doubtful.set(cx, id, payload);
    }
  },
  // Runs after the last attempt. Each attempt may have paid, so the money stays held, and so does the failed job.
  onFailed: (_cx, { id, error }) => askForDecision(id, error ?? ""),
});

function askForDecision(id: bigint, error: string): void {
  console.error(`payout ${id} may be paid: call confirm-payout or refund-payout (${error})`);
}

/** Deletes a payout that waits for a person's decision, and returns it. Its money is still held. */
function takeDoubtfulPayout(cx: Context, id: bigint) {
  const payout = doubtful.get(cx, id);
  if (payout) {
    doubtful.delete(cx, id);
    return payout;
  }
  const job = payouts.get(cx, id);
  if (job?.state !== "failed") throw new NoDoubtfulPayout();
  payouts.cancel(cx, id);
  return job.payload;
}

/** Removes a hold and its timer, and returns the hold. Its money is still reserved. */
function takeHold(cx: Context, id: bigint) {
  const hold = holds.get(cx, id);
  if (!hold) throw new NoSuchHold();
  holds.delete(cx, id);
  holdEnds.cancel(cx, id);
  return hold;
}

function release(cx: Context, id: bigint): void {
  const { account, amount } = takeHold(cx, id);
  giveBack(cx, account, amount);
}

/**
 * Only the accounts of users begin with `@`, so no user can take a name to which a client will send money.
 * Such a name has only a-z, 0-9 and -, which keeps a user from imitating the name of another.
 */
function mayHaveName(user: User | undefined, name: string): boolean {
  const isAllowed = user ? /^@[a-z0-9-]+$/.test(name) : name !== "" && !name.startsWith("@");
  return isAllowed && byteLength(name) <= NAME_BYTES_MAX;
}

function ownedBy(cx: ReadContext, user: User): string[] {
  return owned
    .keys(cx, { prefix: [user.id] })
    .map(([, name]) => name)
    .toArray();
}

/** Makes a user the owner of a new account. */
function giveTo(cx: Context, user: User, account: string): void {
  const count = ownedBy(cx, user).length;
  if (count >= ACCOUNTS_PER_USER_MAX) throw new TooManyAccounts();
  if (count === 0) credit(cx, account, WELCOME_CENTS, "deposit");
  owned.add(cx, [user.id, account]);
}

export default defineModule({
  // Operators cannot correct rows or retry jobs, because a change of one row would break the books.
  edits: false,

  commands: {
    open: command({
      description:
        "Opens an account. If a user opens it, it belongs to this user, and has a name such as `@ann`.",
      args: { account: t.string() },
      allow: () => true,
      handler(cx, { account }) {
        if (!mayHaveName(cx.user, account)) throw new InvalidName();
        if (accounts.has(cx, account)) throw new AccountExists();
        accounts.set(cx, account, { available: 0n, held: 0n });
        if (cx.user) giveTo(cx, cx.user, account);
      },
    }),

    deposit: command({
      description: "Adds money that has arrived from outside.",
      args: { account: t.string(), amount: t.u64() },
      handler: (cx, { account, amount }) => credit(cx, account, amount, "deposit"),
    }),

    transfer: command({
      description: "Moves money, and returns the rest that is available to the sender.",
      args: { from: t.string(), to: t.string(), amount: t.u64() },
      returns: t.u64(),
      allow: (user, { from }, cx) => owned.has(cx, [user.id, from]),
      handler(cx, { from, to, amount }) {
        if (from === to) throw new SameAccount();
        reserve(cx, from, amount);
        send(cx, from, to, amount);
        return load(cx, from).available;
      },
    }),

    hold: command({
      description: "Reserves money for some time, and returns the id of the hold.",
      args: { account: t.string(), amount: t.u64(), seconds: t.u32().default(3600) },
      returns: t.u64(),
      handler(cx, { account, amount, seconds }) {
        reserve(cx, account, amount);
        const hold = ids.next(cx);
        holds.set(cx, hold, { account, amount });
        holdEnds.set(cx, hold, cx.time + seconds * 1000);
        return hold;
      },
    }),

    capture: command({
      description: "Sends the money of a hold to an account.",
      args: { hold: t.u64(), to: t.string() },
      handler(cx, { hold, to }) {
        const { account, amount } = takeHold(cx, hold);
        send(cx, account, to, amount);
      },
    }),

    release: command({
      description: "Makes the money of a hold available again.",
      args: { hold: t.u64() },
      handler: (cx, { hold }) => release(cx, hold),
    }),

    payOut: command({
      description: "Reserves money, and lets a worker pay it to a bank account. Returns the id of the job.",
      args: { account: t.string(), amount: t.u64(), iban: t.string() },
      returns: t.u64(),
      handler(cx, payout) {
        reserve(cx, payout.account, payout.amount);
        return payouts.submit(cx, payout);
      },
    }),

    confirmPayout: command({
      description: "Ends a failed or doubtful payout that the bank has paid after all.",
      args: { job: t.u64(), reference: t.string() },
      handler(cx, { job, reference }) {
        const { account, amount } = takeDoubtfulPayout(cx, job);
        debit(cx, account, amount, { "paid-out": reference });
      },
    }),

    refundPayout: command({
      description:
        "Ends a failed or doubtful payout that the bank has not paid, and makes its money available again.",
      args: { job: t.u64() },
      handler(cx, { job }) {
        const { account, amount } = takeDoubtfulPayout(cx, job);
        giveBack(cx, account, amount);
      },
    }),
  },

  queries: {
    accounts: query({
      description: "Returns the accounts of the user who asks, by name.",
      returns: t.record(Account),
      allow: () => true,
      handler(cx) {
        // `allow` applies only to users, so a client gets here too.
        if (!cx.user) throw new Refusal(Refusal.FORBIDDEN, "only a user can do this");
        return Object.fromEntries(ownedBy(cx, cx.user).map((name) => [name, load(cx, name)]));
      },
    }),

    balance: query({
      description: "Returns the money of an account.",
      args: { account: t.string() },
      returns: Account,
      allow: (user, { account }, cx) => owned.has(cx, [user.id, account]),
      handler: (cx, { account }) => load(cx, account),
    }),

    statement: query({
      description: "Returns the entries of an account, newest first.",
      args: {
        account: t.string(),
        after: t.string().optional().describe("`next` of the previous page."),
        limit: t.u32().default(50),
      },
      returns: t.page(Entry),
      allow: (user, { account }, cx) => owned.has(cx, [user.id, account]),
      handler(cx, { account, after, limit }) {
        // Throws if there is no such account.
        load(cx, account);
        const newestFirst = entries.byAccount.values(cx, { eq: account }).descending();
        return newestFirst.page(after, Math.min(limit, STATEMENT_ENTRIES_MAX));
      },
    }),
  },

  // Tests run each invariant after each step, and a deployment runs it on the data that it converts.
  invariants: {
    statementsExplainAllMoney(cx) {
      let onTheWay = 0n;
      for (const [name, { available, held }] of accounts.entries(cx)) {
        let sum = 0n;
        for (const { amount, movement } of entries.byAccount.values(cx, { eq: name })) {
          const change = movement === "deposit" || "received-from" in movement ? amount : -amount;
          sum += change;
          if (movement !== "deposit" && !("paid-out" in movement)) onTheWay -= change;
        }
        const money = available + held;
        if (money !== sum) throw new Error(`${name} has ${money}, but its statement adds up to ${sum}`);
      }
      if (onTheWay !== 0n) throw new Error(`${onTheWay} more were sent than received`);
    },

    heldMoneyHasHoldOrPayout(cx) {
      const reserved = new Map<string, bigint>();
      const add = (account: string, amount: bigint) =>
        reserved.set(account, (reserved.get(account) ?? 0n) + amount);
      for (const { account, amount } of holds.values(cx)) add(account, amount);
      for (const { payload } of payouts.after(cx)) add(payload.account, payload.amount);
      for (const { account, amount } of doubtful.values(cx)) add(account, amount);
      for (const [name, { held }] of accounts.entries(cx)) {
        const due = reserved.get(name) ?? 0n;
        if (held !== due) throw new Error(`${name} has ${held} held, but its holds and payouts need ${due}`);
      }
    },
  },
});
