// A map with the old types for each case in ../changes/cases.ts.

import { command, defineModule, type KeyType, map } from "quorate";
import { cases } from "../changes/cases.ts";

const maps = cases.map(({ name, key, row }) => map(name, key.oldType as KeyType<unknown>, row.oldType));

export default defineModule({
  commands: {
    fill: command({
      handler(cx) {
        for (const [at, { key, row }] of cases.entries()) maps[at]?.set(cx, key.value, row.value);
      },
    }),
  },
});
