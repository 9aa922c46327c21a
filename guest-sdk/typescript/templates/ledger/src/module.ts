// A ledger: accounts, transfers, holds that expire, statements, and payouts by a worker.
//
// A command changes everything or nothing, so money is never lost between two accounts, and a handler can
// throw at any point.
//
// Money leaves an account in two steps. `reserve` moves it from `available` to `held`. Then `send` passes it
// to another account, `debit` removes it, or `giveBack` makes it available again. A hold is such a
// reservation with an id, and a timer that gives the money back.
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
  NoFailedPayout,
  NoSuchHold,
  NotThePayoutClient,
  PAYOUT_CLIENT,
  SameAccount,
  TooManyAccounts,
} from "./errors.ts";

/** A gift for the first account of each user. Remove it, and its test, before the money is real. */
export const WELCOME_CENTS = 10_000n;
const STATEMENT_ENTRIES_MAX = 200;

const holds = map("holds", t.u64(), t.object({ account: t.string(), amount: t.u64() }));
const holdEnds = timers("hold-ends", t.u64(), release);

const Payout = t
  .object({ account: t.string(), amount: t.u64(), iban: t.string(), key: t.uuid() })
  .describe("A payment. A job may run twice, so give its `key` to the bank as an idempotency key.")
  .named("Payout");

/** The number of attempts at a payout that a worker has reported as failed, by the id of the job. */
const failures = map("payout-failures", t.u64(), t.u32());

// A worker is a client that opens its session with the capability `payouts=v1`. It receives each payout as
// a job, and reports with the commands `done`, `failed` and `renew`.
export const payouts = jobs("payouts", Payout, {
  capability: "payouts=v1",
  // Runs after the last attempt. Gives the money back only if a worker has reported each attempt as failed.
  // A silent worker may have paid and then died, so the money then stays held until somebody has asked the bank.
  onFailed(cx, { id, attempt, error }) {
    const isUnpaid = failures.get(cx, id) === attempt;
    failures.delete(cx, id);
    if (!isUnpaid) {
      console.error(`payout ${id} may be paid: call confirm-payout or refund-payout`);
      return;
    }
    console.warn(`payout ${id} has failed: ${error}`);
    refundPayout(cx, id);
  },
});

/** Deletes the job of a failed payout, and returns the payout. Its money is still held. */
function takeFailedPayout(cx: Context, id: bigint) {
  const job = payouts.get(cx, id);
  if (job?.state !== "failed") throw new NoFailedPayout();
  payouts.cancel(cx, id);
  return job.payload;
}

function refundPayout(cx: Context, id: bigint): void {
  const { account, amount } = takeFailedPayout(cx, id);
  giveBack(cx, account, amount);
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
        // The id of the job would not do as the key, because ids can repeat after a restore.
        return payouts.submit(cx, { ...payout, key: cx.uuid() });
      },
    }),

    done: command({
      description: "The worker that has the job has paid. `result` is the bank's reference.",
      args: { job: t.u64(), result: t.string() },
      handler(cx, { job, result }) {
        const { account, amount } = payouts.finish(cx, job).payload;
        failures.delete(cx, job);
        debit(cx, account, amount, { "paid-out": result });
      },
    }),

    failed: command({
      description: "The worker could not pay. The job is tried again.",
      args: { job: t.u64(), error: t.string() },
      handler(cx, { job, error }) {
        failures.set(cx, job, (failures.get(cx, job) ?? 0) + 1);
        payouts.fail(cx, job, error);
      },
    }),

    renew: command({
      description: "The worker needs more time.",
      args: { job: t.u64() },
      handler: (cx, { job }) => payouts.renew(cx, job),
    }),

    confirmPayout: command({
      description: "Ends a failed payout that the bank has paid after all.",
      args: { job: t.u64(), reference: t.string() },
      handler(cx, { job, reference }) {
        const { account, amount } = takeFailedPayout(cx, job);
        debit(cx, account, amount, { "paid-out": reference });
      },
    }),

    refundPayout: command({
      description: "Ends a failed payout that the bank has not paid, and makes its money available again.",
      args: { job: t.u64() },
      handler: (cx, { job }) => refundPayout(cx, job),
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
      for (const [name, { held }] of accounts.entries(cx)) {
        const due = reserved.get(name) ?? 0n;
        if (held !== due) throw new Error(`${name} has ${held} held, but its holds and payouts need ${due}`);
      }
    },
  },

  // Every client can claim a capability, but only the cluster sets `quorate.client`. Without this check, any
  // client could receive payouts and report them as done.
  sessionCreated(_cx, _session, capabilities) {
    if ("payouts" in capabilities && capabilities["quorate.client"] !== PAYOUT_CLIENT) {
      throw new NotThePayoutClient();
    }
  },
});
