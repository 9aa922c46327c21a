// A module that uses a row upgrade, totals, searches, a staged index, a removed index, each kind of owner,
// a renamed field, an invariant, yielding, and jobs that may be retried. Its logic is arbitrary.

import {
  command,
  defineModule,
  item,
  jobs,
  map,
  ownerOf,
  plainKey,
  query,
  searchable,
  sequence,
  shouldYield,
  t,
  table,
  timers,
  words,
} from "quorate";

const common = { customer: t.string(), day: t.uint(), note: t.string() };
const OldOrder = t.object({ ...common, euros: t.uint() });
const Order = t.object({ ...common, cents: t.uint() });
const Review = t.object({ author: t.string(), stars: t.u8(), text: t.string() });
const OrderId = t.id("order");
const VoucherId = t.id("voucher", t.uint());

const ids = sequence("order-ids", OrderId);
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
  .index("byCustomer", t.string(), (order) => order.customer, { staged: true })
  .indexEach(
    "byNote",
    t.string(),
    searchable((order) => order.note),
  );
const reviews = table("reviews", t.tuple(t.string(), t.timestamp()), Review, { owner: (_, review) => review.author })
  .index("byStars", t.tuple(t.u8(), t.boolean()), (review) => [review.stars, review.text === ""], { totals: true })
  .indexEach(
    "byText",
    t.tuple(t.string(), t.string()),
    searchable((review) => [review.author, review.text], { joinedWords: true }),
  );
// The numbers of vouchers are stored like the ids of orders, but do not follow them in a split.
const vouchers = map("vouchers", VoucherId, t.uint(), { owner: (number) => plainKey(number) });
const revenue = item("revenue", t.uint(), { owner: "summed" });
const addresses = map("addresses", t.string(), t.string(), { owner: "key" });
const Card = t.object({ points: t.uint().storedAs("stamps") });
const cards = map("cards", t.string(), Card, { owner: "key" });
const prices = map("prices", t.string(), t.uint(), { owner: "shared" });
const notices = map("notices", t.uint(), t.string(), { owner: "stays" });
const reminders = timers("reminders", t.uint(), (cx, id) => notices.set(cx, id, "unpaid"), {
  owner: (id) => ownerOf(orders, id),
});
export const mails = jobs("mails", t.string(), {
  attempts: 1,
  owner: (customer) => customer,
  allowRetry: true,
  onFailed: (cx, job) => addresses.set(cx, job.payload, "unknown"),
});

export default defineModule({
  stateVersion: 2,
  invariants: {
    reviewsHaveAtMostFiveStars(cx) {
      for (const review of reviews.values(cx)) {
        if (review.stars > 5) throw new Error(`a review has ${review.stars} stars`);
      }
    },
  },
  commands: {
    place: command({
      args: { customer: t.string(), cents: t.uint() },
      key: "customer",
      returns: t.uint(),
      handler(cx, { customer, cents }) {
        addresses.set(cx, customer, "Bern");
        cards.set(cx, customer, { points: 1 });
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
    // Returns false if it has yielded.
    raisePrices: command({
      returns: t.boolean(),
      handler(cx) {
        for (const [name, cents] of prices.entries(cx)) {
          if (shouldYield(cx)) return false;
          prices.set(cx, name, cents + 1);
        }
        return true;
      },
    }),
    // Stores an order under an id that the sequence has not given out.
    adopt: command({
      args: { customer: t.string(), id: OrderId },
      key: "customer",
      handler: (cx, { customer, id }) => orders.set(cx, id, { customer, day: 0, note: "", cents: 0 }),
    }),
    review: command({
      args: { author: t.string(), at: t.timestamp(), stars: t.u8(), text: t.string() },
      key: "author",
      handler: (cx, { at, ...review }) => reviews.set(cx, [review.author, at], review),
    }),
    issue: command({
      args: { number: VoucherId, cents: t.uint() },
      key: "number",
      idOf: null,
      handler: (cx, { number, cents }) => vouchers.set(cx, number, cents),
    }),
  },
  queries: {
    cents: query({
      args: { id: OrderId },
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
    find: query({
      args: { text: t.string(), after: t.string().nullable() },
      returns: t.page(OrderId),
      handler(cx, { text, after }) {
        const matches = orders.byNote.search(cx, text);
        return matches.map(([id]) => id).page(after, 1);
      },
    }),
    reviews: query({
      args: { author: t.string(), text: t.string() },
      key: "author",
      returns: t.page(Review),
      handler(cx, { author, text }) {
        const matches = reviews.byText.search(cx, [author, text]);
        return matches.map(([, review]) => review).page(undefined, 10);
      },
    }),
    days: query({
      args: { after: t.string().nullable() },
      returns: t.page(t.object({ field: t.uint(), count: t.uint(), sum: t.int() })),
      handler: (cx, { after }) => orders.byDay.groups(cx).page(after, 2),
    }),
    groups: query({
      returns: t.json(),
      handler: (cx) => [
        [...orders.byDay.bigGroups(cx, { gte: 1 }).map(({ sum }) => sum)],
        [...reviews.byStars.groups(cx, { prefix: [5] }).map(({ field, count }) => [...field, count])],
      ],
    }),
  },
  rules: {
    mailsAreNumbered(step) {
      const ids = step.model(() => new Set(step.before.jobs(mails).map(({ id }) => id)));
      for (const { id } of step.jobs(mails)) {
        if (ids.has(id)) throw new Error(`the job ${id} is not new`);
        ids.add(id);
      }
    },
  },
});
