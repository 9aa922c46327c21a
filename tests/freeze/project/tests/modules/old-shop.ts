// The first version of the module in shop.ts. Its rows have euros, and no indexes.

import { command, defineModule, item, sequence, t, table } from "quorate";

const Order = t.object({ customer: t.string(), day: t.uint(), note: t.string(), euros: t.uint() });
const orders = table("orders", sequence("order-ids"), Order);
const revenue = item("revenue", t.uint());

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
        revenue.set(cx, 2100);
      },
    }),
  },
});
