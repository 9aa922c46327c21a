// Splits a ledger from one partition to four, under traffic and faults, and compares it with a plain model.
// sim/tests/sim/splits.rs does the same in Rust, with more kinds of data and more seeds.

import assert from "node:assert/strict";
import { test } from "node:test";
import { partitionOf, Services } from "quorate/test";
import keys from "./modules/keys.ts";
import ledger, { mails } from "./modules/splits.ts";

const ACCOUNTS = ["ann", "bob", "carol", "dave", "erin", "fred"];
const accountAt = (number: number) => ACCOUNTS[number % ACCOUNTS.length] as string;

/** Returns false if the command was refused because of a split. Such a refusal has the reason `migrating`. */
async function takesEffect(command: Promise<unknown>): Promise<boolean> {
  try {
    await command;
    return true;
  } catch (error) {
    assert.match(`${error}`, /refused: migrating/);
    return false;
  }
}

for (const seed of [1, 2]) {
  test(`two splits under traffic keep each row, timer and job once, with seed ${seed}`, async () => {
    const services = new Services(seed);
    const bank = await services.add("bank", ledger, { module: "splits" });
    // The command `open` gives each account a balance of 1000.
    const balances = new Map(ACCOUNTS.map((account) => [account, 1000]));
    const change = (account: string, amount: number) =>
      balances.set(account, (balances.get(account) ?? 0) + amount);
    for (const account of ACCOUNTS) await bank.call.open(account);
    const ids = [0, 1, 2, 3, 4, 5, 6, 7];
    for (const id of ids) await bank.call.order({ id, customer: accountAt(id) });

    let round = 0;
    while (bank.partitions.length < 4) {
      await services.beginSplit(bank);
      // In each round, the split advances by 12 operations, and one transfer is sent. Then the relays, which
      // carry transfers between partitions as messages, send 6 requests.
      while (!(await services.continueSplit(bank, 12))) {
        round++;
        const from = accountAt(round * seed);
        const to = round % 5 === 0 ? "nobody" : accountAt(round + 1);
        const isSent = await takesEffect(bank.call.transfer({ from, to, amount: 3 }));
        // A transfer to "nobody" is refused, and its money comes back.
        if (isSent && to !== "nobody") {
          change(from, -3);
          change(to, 3);
        }
        await services.run(6);
      }
    }
    await services.deliver();
    // Fire the reminder of each order, and send its mail. Each leaves an event for the customer.
    await services.advance(60_000);
    for (const partition of bank.partitions) await partition.work(mails, () => {});

    for (const id of ids) assert.equal(await bank.query.customerOf(id), accountAt(id));
    for (const account of ACCOUNTS) {
      assert.equal(await bank.query.balance(account), balances.get(account));
      const ownIds = ids.filter((id) => accountAt(id) === account);
      const expected = ownIds.flatMap((id) => [`mail ${id}`, `reminder ${id}`]);
      assert.deepEqual([...(await bank.query.events(account))].sort(), expected.sort());
    }
    for (const [index, partition] of bank.partitions.entries()) {
      const own = ACCOUNTS.filter((account) => partitionOf(account, 4) === index + 1);
      const total = own.reduce((sum, account) => sum + (balances.get(account) ?? 0), 0);
      assert.equal(await partition.query.total(), total);
    }
  });
}

test("a split can be undone, and the next one delivers the waiting messages itself", async () => {
  const services = new Services();
  const bank = await services.add("bank", ledger, { module: "splits" });
  await bank.call.open("ann");
  await bank.call.transfer({ from: "ann", to: "bob", amount: 5 });
  const before = await bank.partition(1).data();
  await services.beginSplit(bank);
  // A split ends only when no message waits. The transfer still waits, because no relay has run.
  assert.equal(await services.continueSplit(bank, 100), false);
  await services.undoSplit(bank);
  assert.deepEqual(await bank.partition(1).data(), before);
  await services.split(bank);
  assert.equal(bank.partitions.length, 2);
  assert.equal(await bank.query.balance("bob"), 5);
});

test("a module without owners is not split, and the error names its collections", async () => {
  const services = new Services();
  const shop = await services.add("shop", keys, { module: "keys" });
  await assert.rejects(services.split(shop), /notes/);
  assert.equal(shop.partitions.length, 1);
  await shop.call.order("ann");
});
