// Makes random transfers between accounts, for the Node.js programs of `quorate-bench compare --parts bank`.
// ../src/compare/bank.rs has the same in Rust.
//
// The arguments are ADDRESS WORK IN_FLIGHT SIZE. The transfers use only the first SIZE accounts.

import { argv, exit } from "node:process";
import { repeat } from "./loops.ts";

export const ACCOUNTS = 10_000;
export const OPENING_BALANCE = 1_000_000;

export interface Transfer {
  source: number;
  target: number;
  amount: number;
}

export interface Accounts {
  /** Gives each account its opening balance. */
  open(): Promise<unknown>;
  /** Checks the source's balance, changes both accounts, and adds a row to the history, all in one atomic step. */
  transfer(transfer: Transfer): Promise<unknown>;
  /** Returns the sum of all balances. */
  total(): Promise<number>;
}

// The ids start at the time in microseconds, which is above all ids of an earlier program.
let lastId = Date.now() * 1000;

/** Returns an id for a row of the history. The ids ascend, also from one program to the next. */
export const nextId = () => ++lastId;

const randomBelow = (limit: number) => Math.floor(Math.random() * limit);

/** Does the work that the arguments name, and exits: `fill` opens the accounts. `transfers` runs until stdin closes. */
export async function run(connect: (address: string) => Accounts): Promise<never> {
  const [address = "", work, inFlight, size] = argv.slice(2);
  const accounts = connect(address);
  const used = Number(size);

  if (work === "fill") {
    await accounts.open();
  } else {
    await repeat(Number(inFlight), () => {
      const source = randomBelow(used);
      // Any account but the source.
      const target = (source + 1 + randomBelow(used - 1)) % used;
      return accounts.transfer({ source, target, amount: 1 });
    });
  }
  const total = await accounts.total();
  if (total !== ACCOUNTS * OPENING_BALANCE) throw new Error(`the sum of the balances is ${total}`);
  exit();
}
