// The errors of the ledger, and the limits that their messages name. Clients tell errors apart by their
// codes, so never change the meaning of a code.

import { defineError, t } from "quorate";

export const NAME_BYTES_MAX = 64;
// Users are not trusted, so their accounts are limited. Their transfers are not: each adds entries to the
// statements, as fast as the nodes allow.
export const ACCOUNTS_PER_USER_MAX = 8;

export const NoSuchAccount = defineError("no-such-account", {
  code: 1,
  fields: { account: t.string() },
  message: ({ account }) => `there is no account ${account}`,
});
export const AccountExists = defineError("account-exists", {
  code: 2,
  message: "the account exists already",
});
export const InvalidName = defineError("invalid-name", {
  code: 3,
  message: `a name has 1 to ${NAME_BYTES_MAX} bytes; that of a user's account is @ and then a-z, 0-9 or -, and no other begins with @`,
});
export const InsufficientFunds = defineError("insufficient-funds", {
  code: 4,
  fields: { available: t.u64() },
  message: ({ available }) => `only ${available} are available`,
});
export const InvalidAmount = defineError("invalid-amount", {
  code: 5,
  message: "the amount is 0, or too large for the account",
});
export const NoSuchHold = defineError("no-such-hold", {
  code: 6,
  message: "there is no such hold, or it has expired",
});
export const TooManyAccounts = defineError("too-many-accounts", {
  code: 8,
  message: `a user can have ${ACCOUNTS_PER_USER_MAX} accounts`,
});
export const SameAccount = defineError("same-account", {
  code: 9,
  message: "the money would stay in the same account",
});
export const NoDoubtfulPayout = defineError("no-doubtful-payout", {
  code: 10,
  message: "there is no such payout, or its outcome is not in doubt",
});
