// Checks that each result and each named error has its own type in the generated clients. values.rs starts it.
//
// The argument is the URL of a node with bank.wat, which answers each query with 5, and refuses each command with the
// error `too-low`. `second` is another client of the same module.

import * as first from "./bank";
import * as second from "./second";

function check(condition: boolean, what: string): void {
  if (!condition) throw new Error(what);
}

async function main(): Promise<void> {
  const urls = process.argv.slice(2);
  const bank = new first.Bank(urls);
  const balance: bigint = await bank.query.balance();
  const count: number = await bank.query.count();
  check(balance === 5n && count === 5, "each query has its own result");

  // The error of bank.wat always has the fields `{"available":7,"account":["ann",1]}`.
  const error: unknown = await bank.withdraw().catch((error) => error);
  if (!(error instanceof first.TooLowError)) throw error;
  const available: bigint = error.fields.available;
  check(available === 7n && error.fields.account[0] === "ann", "the error has its fields");
  const plain: first.QuorateError = error;
  check(plain.code === 1 && plain.type === "application-error", "it is a QuorateError");
  check(!(plain instanceof first.BankTimeoutError), "it has no other class");

  const other: unknown = await new second.Bank(urls).withdraw().catch((error) => error);
  check(other instanceof second.TooLowError && !(other instanceof first.TooLowError), "each client has its classes");

  // The module's command keeps its name, and the client's own method gives way.
  await bank.closeSession_();
  const refusal: unknown = await bank.closeSession().catch((error) => error);
  check(refusal instanceof first.TooLowError, "the command is sent");

  // A store must not send the query of a different client's module to its own cluster.
  const store = new first.QuorateStore(bank);
  const foreign = await (async () => store.query(new second.Bank(urls).live.count))().catch((error) => error);
  check(foreign instanceof TypeError, "the store refuses the query");
}
void main();
