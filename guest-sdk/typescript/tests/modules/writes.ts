// The module of ../writes.test.ts. Its commands are right on one cluster, and careless on several partitions.

import {
  type Context,
  command,
  defineModule,
  item,
  map,
  ownerOf,
  query,
  sequence,
  set,
  t,
  table,
  timers,
} from "quorate";

const balances = map("balances", t.string(), t.uint(), {
  owner: "key",
  addsTo: { total: (_, balance) => balance },
});
const total = item("total", t.uint(), { owner: "summed" });
const blocked = set("blocked", t.string(), { owner: "key" });
const reminders = timers("reminders", t.string(), () => {}, { owner: "key" });
/** The customer of each order and invoice. */
const orders = table("orders", sequence("ids"), t.string(), { owner: (_, customer) => customer });
const invoices = map("invoices", t.uint(), t.string(), { owner: (_, customer) => customer });
const payments = map("payments", t.uint(), t.uint(), { owner: (id) => ownerOf(orders, id) });

/** `number` is the id of no order, and leads to the partition of `to`. */
type Target = { from: string; to: string; number: number };

export const writes: Record<string, (cx: Context, target: Target) => unknown> = {
  set: (cx, { to }) => balances.set(cx, to, 0),
  remove: (cx, { to }) => balances.delete(cx, to),
  block: (cx, { to }) => blocked.add(cx, to),
  unblock: (cx, { to }) => blocked.delete(cx, to),
  remind: (cx, { to }) => reminders.set(cx, to, cx.time),
  cancel: (cx, { to }) => reminders.cancel(cx, to),
  order: (cx, { to }) => orders.insert(cx, to),
  give: (cx, { from, to }) => orders.update(cx, orders.insert(cx, from), () => to),
  pay: (cx, { number }) => payments.set(cx, number, 1),
};

export const parts = {
  commands: {
    write: command({
      args: { from: t.string(), to: t.string(), number: t.uint(), how: t.string() },
      key: "from",
      handler: (cx, target) => void writes[target.how]?.(cx, target),
    }),
    bill: command({
      args: t.string(),
      key: "",
      handler: (cx, customer) =>
        invoices.set(cx, (invoices.keys(cx).descending().first() ?? 0) + 1, customer),
    }),
  },
  queries: { total: query({ returns: t.uint(), handler: (cx) => total.get(cx) ?? 0 }) },
};

export default defineModule(parts);
