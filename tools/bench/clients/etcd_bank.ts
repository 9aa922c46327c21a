// A load program that keeps accounts in etcd, through the package etcd3. transfers.ts makes the calls.

import { Etcd3, type IKeyValue } from "etcd3";
import { ACCOUNTS, nextId, OPENING_BALANCE, run, type Transfer } from "./transfers.ts";

/** etcd allows 128 operations in a transaction. */
const ACCOUNTS_PER_TRANSACTION = 100;
const PREFIX = "balance/";

const get = (account: number) => ({ request_range: { key: Buffer.from(PREFIX + account) } });
const put = (key: string, value: unknown) => ({
  request_put: { key: Buffer.from(key), value: Buffer.from(JSON.stringify(value)) },
});
const isUnchanged = ({ key, mod_revision }: IKeyValue) => ({ key, target: "Mod", result: "Equal", mod_revision }) as const;

async function open(etcd: Etcd3) {
  for (let first = 0; first < ACCOUNTS; first += ACCOUNTS_PER_TRANSACTION) {
    const accounts = Array.from({ length: ACCOUNTS_PER_TRANSACTION }, (_, offset) => first + offset);
    await etcd.kv.txn({ success: accounts.map((account) => put(PREFIX + account, OPENING_BALANCE)) });
  }
}

/** Reads both accounts, and writes them if they are unchanged. Otherwise the transaction returns their new values. */
async function transfer(etcd: Etcd3, { source, target, amount }: Transfer) {
  const readBoth = [get(source), get(target)];
  let response = await etcd.kv.txn({ success: readBoth });
  do {
    const [sender, receiver] = response.responses.map((read) => read.response_range.kvs[0]);
    const available = Number(sender.value.toString());
    if (available < amount) throw new Error("not enough money");
    response = await etcd.kv.txn({
      compare: [isUnchanged(sender), isUnchanged(receiver)],
      success: [
        put(PREFIX + source, available - amount),
        put(PREFIX + target, Number(receiver.value.toString()) + amount),
        put(`history/${nextId()}`, { source, target, amount }),
      ],
      failure: readBoth,
    });
  } while (!response.succeeded);
}

async function total(etcd: Etcd3) {
  const balances = Object.values(await etcd.getAll().prefix(PREFIX).numbers());
  return balances.reduce((sum, balance) => sum + balance, 0);
}

await run((address) => {
  const etcd = new Etcd3({ hosts: `http://${address}` });
  return { open: () => open(etcd), transfer: (wanted) => transfer(etcd, wanted), total: () => total(etcd) };
});
