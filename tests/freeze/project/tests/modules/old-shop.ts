// The first version of the module in shop.ts. Its orders have euros, and no indexes.

import { command, defineModule, item, sequence, t, table } from "quorate";

const Order = t.object({ customer: t.string(), day: t.uint(), note: t.string(), euros: t.uint() });
const orders = table("orders", sequence("order-ids"), Order);
const revenue = item("revenue", t.uint());
const Review = t.object({ author: t.string(), stars: t.u8(), text: t.string() });
// The second version keeps the first index, and removes the other.
const reviews = table("reviews", t.tuple(t.string(), t.timestamp()), Review)
  .index("byStars", t.tuple(t.u8(), t.boolean()), (review) => [review.stars, review.text === ""], { totals: true })
  .index("byLength", t.uint(), (review) => review.text.length, { totals: true });

export default defineModule({
  commands: {
    // Without a partition key, the orders get the ids 1 to 6. A split then moves some of them away from their ids.
    fill: command({
      handler(cx) {
        for (let number = 1; number <= 6; number++) {
          const customer = number % 2 === 0 ? "ann" : "bob";
          const note = number === 3 ? "Dr. Müller-Weiß, чай" : "green tea";
          orders.insert(cx, { customer, day: number % 3, note, euros: number });
        }
        reviews.set(cx, ["bob", 2 ** 40], { author: "bob", stars: 5, text: "O’Leary's tea" });
        revenue.set(cx, 2100);
      },
    }),
  },
});
