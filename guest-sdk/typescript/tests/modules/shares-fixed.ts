// The module shares with a fix.

import { command, defineModule } from "quorate";
import { put, shareArgs, stock } from "./shares.ts";

export default defineModule({
  commands: {
    put,
    share: command({
      args: shareArgs,
      handler(cx, { item, among }) {
        const count = stock.get(cx, item)?.count ?? 0n;
        stock.set(cx, item, { count: among === 0n ? count : count % among });
      },
    }),
  },
});
