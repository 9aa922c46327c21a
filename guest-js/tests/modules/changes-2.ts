// A map with the new types for each case in ../changes/cases.ts.

import { defineModule, type KeyType, map, query, t } from "quorate";
import { cases } from "../changes/cases.ts";

const maps = cases.map(({ name, key, row }) => map(name, key.newType as KeyType<unknown>, row.newType));

export default defineModule({
  queries: {
    changed: query({
      returns: t.array(t.string()),
      handler(cx) {
        const changed = cases.filter(({ isAsBefore }, at) => !isAsBefore(maps[at]?.entries(cx).first()));
        return changed.map(({ name }) => name);
      },
    }),
  },
});
