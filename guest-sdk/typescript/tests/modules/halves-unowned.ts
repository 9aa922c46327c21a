// Another version of halves.ts. Its sales have no owner, so any partition stores them.

import { command, defineModule, t, table } from "quorate";

const sales = table("sales", t.uint(), t.object({ customer: t.string(), receipt: t.u32(), cents: t.uint() }));

export default defineModule({
  commands: {
    sell: command({
      args: { id: t.uint(), customer: t.string() },
      key: "id",
      handler: (cx, { id, customer }) => sales.set(cx, id, { customer, receipt: id, cents: 0 }),
    }),
  },
});
