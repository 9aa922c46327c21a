// A module for ../keys.test.ts, with each kind of part that changes its meaning on partitions.
//
// Such a part is *unconfirmed* unless `perPartition` lists it, as it does the item `total`. `usersOnly` and `allow`
// open `claim` and `mine` to users, and neither has a partition key, so both need a confirmation. `sweep` and `catalog`
// need none, because users cannot call the first, and everybody can call the second.

import { command, defineModule, item, jobs, message, query, schedule, t, table } from "quorate";

item("stock", t.uint());
item("total", t.uint());
table("users", t.string(), t.string()).index("byEmail", t.string(), (email) => email, { unique: true });
jobs("prints", t.string(), { capability: "print=v1" });
schedule("report", "0 8 * * MON", () => {});

export default defineModule({
  perPartition: ["item total"],
  init() {},
  commands: {
    claim: command({ usersOnly: true, allow: () => true, handler() {} }),
    sweep: command({ handler() {} }),
  },
  queries: {
    mine: query({ allow: () => true, handler() {} }),
    catalog: query({ public: true, handler() {} }),
  },
  messages: { note: message({ from: ["self"], args: t.string(), handler() {} }) },
});
