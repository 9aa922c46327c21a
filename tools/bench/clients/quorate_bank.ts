// A load program that calls the module in ../bank/ through its generated client. transfers.ts makes the calls.

import { Bank } from "./bank.ts";
import { run } from "./transfers.ts";

await run((address) => {
  const bank = new Bank(`http://${address}`);
  return {
    open: () => bank.open(),
    transfer: (transfer) => bank.transfer(transfer),
    // The module in Rust returns a `bigint`.
    total: () => bank.query.total().then(Number),
  };
});
