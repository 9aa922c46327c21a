// A module that uses a row upgrade, totals, words, a staged index and each kind of owner. Its logic is arbitrary.

import { command, defineModule, item, jobs, map, ownerOf, query, sequence, t, table, timers, words } from "quorate";

const common = { customer: t.string(), day: t.uint(), note: t.string() };
const OldOrder = t.object({ ...common, euros: t.uint() });
const Order = t.object({ ...common, cents: t.uint() });

const ids = sequence("order-ids");
const orders = table("orders", ids, Order, {
  owner: (_, order) => order.customer,
  addsTo: { revenue: (_, order) => order.cents },
})
  .upgrade(2, OldOrder, ({ euros, ...rest }) => ({ ...rest, cents: 100 * euros }), {
    back: ({ cents, ...rest }) => ({ ...rest, euros: Math.floor(cents / 100) }),
  })
  .rowsPerStep(1)
  .index("byDay", t.uint(), (order) => order.day, { totals: { sum: (order) => order.cents, ranges: true } })
  .indexEach("byWord", t.string(), (order) => words(order.note), { totals: true })
  .index("byCustomer", t.string(), (order) => order.customer, { staged: true });
const revenue = item("revenue", t.uint(), { owner: "summed" });
const addresses = map("addresses", t.string(), t.string(), { owner: "key" });
const prices = map("prices", t.string(), t.uint(), { owner: "shared" });
const notices = map("notices", t.uint(), t.string(), { owner: "stays" });
const reminders = timers("reminders", t.uint(), (cx, id) => notices.set(cx, id, "unpaid"), {
  owner: (id) => ownerOf(orders, id),
});
export const mails = jobs("mails", t.string(), { attempts: 1, owner: (customer) => customer });

export default defineModule({
  stateVersion: 2,
  commands: {
    place: command({
      args: { customer: t.string(), cents: t.uint() },
      key: "customer",
      returns: t.uint(),
      handler(cx, { customer, cents }) {
        addresses.set(cx, customer, "Bern");
        revenue.set(cx, (revenue.get(cx) ?? 0) + cents);
        mails.submit(cx, customer);
        const id = orders.insert(cx, { customer, day: 2, note: "Müsli", cents });
        reminders.set(cx, id, cx.time + 86_400_000);
        return id;
      },
    }),
    announce: command({
      args: { text: t.string() },
      returns: t.uint(),
      handler(cx, { text }) {
        const id = cx.forKey("bob", () => ids.next(cx));
        prices.set(cx, text, id);
        notices.set(cx, id, text);
        return id;
      },
    }),
  },
  queries: {
    cents: query({
      args: { id: t.uint() },
      key: "id",
      idOf: orders,
      returns: t.uint().optional(),
      handler: (cx, { id }) => orders.get(cx, id)?.cents,
    }),
    figures: query({
      returns: t.tuple(t.uint(), t.uint(), t.i64(), t.uint()),
      handler: (cx) => [
        revenue.get(cx) ?? 0,
        orders.byDay.sum(cx, { gte: 1 }),
        orders.byDay.bigSum(cx, {}),
        orders.byWord.count(cx, { eq: "tea" }),
      ],
    }),
    search: query({
      args: { text: t.string() },
      returns: t.page(t.uint()),
      handler: (cx, { text }) => orders.byWord.keys(cx, { prefix: words(text)[0] ?? "" }).page(undefined, 1),
    }),
  },
});
