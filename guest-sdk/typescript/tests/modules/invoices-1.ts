// The orders of ../migrations.test.ts, before any conversion.

import { command, defineModule, map, t } from "quorate";

const orders = map("orders", t.uint(), t.object({ cents: t.uint() }));

export default defineModule({
  commands: {
    fill: command({
      args: t.uint(),
      handler(cx, count) {
        for (let id = 0; id < count; id++) orders.set(cx, id, { cents: 1 });
      },
    }),
  },
});
