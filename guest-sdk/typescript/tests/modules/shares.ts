// The module of ../replay.test.ts. `share` has a bug: it fails for zero people.

import { command, defineModule, map, t } from "quorate";

export const stock = map("stock", t.string(), t.object({ count: t.u64() }));

export const put = command({
  args: { item: t.string(), count: t.u64() },
  handler: (cx, { item, count }) => stock.set(cx, item, { count }),
});

export const shareArgs = { item: t.string(), among: t.u64() };

export default defineModule({
  commands: {
    put,
    share: command({
      args: shareArgs,
      handler(cx, { item, among }) {
        stock.set(cx, item, { count: (stock.get(cx, item)?.count ?? 0n) % among });
      },
    }),
  },
});
