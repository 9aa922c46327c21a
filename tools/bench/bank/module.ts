// A bank with transfers between accounts, which `quorate-bench compare` measures in its part `bank`. module.rs is the
// same in Rust.

import { command, defineModule, map, query, Refusal, sequence, t, table } from "quorate";

const ACCOUNTS = 10_000;
const OPENING_BALANCE = 1_000_000;

const fields = { source: t.uint(), target: t.uint(), amount: t.uint() };
const balances = map("balances", t.uint(), t.uint());
const history = table("history", sequence("ids"), t.object(fields));

const open = command({
  handler(cx) {
    for (let id = 0; id < ACCOUNTS; id++) balances.set(cx, id, OPENING_BALANCE);
  },
});

const transfer = command({
  args: fields,
  handler(cx, { source, target, amount }) {
    const available = balances.get(cx, source) ?? 0;
    if (available < amount) throw new Refusal(1, "not enough money");
    balances.set(cx, source, available - amount);
    balances.set(cx, target, (balances.get(cx, target) ?? 0) + amount);
    history.insert(cx, { source, target, amount });
  },
});

const total = query({
  returns: t.uint(),
  handler(cx) {
    const all = balances.values(cx).toArray();
    return all.reduce((sum, balance) => sum + balance, 0);
  },
});

export default defineModule({ commands: { open, transfer }, queries: { total } });
