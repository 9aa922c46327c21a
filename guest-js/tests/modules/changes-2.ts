// Has the new type of each case in ../changes/cases.ts.

import { defineModule, type KeyType, map, query, t } from "quorate";
import { cases } from "../changes/cases.ts";

const maps = cases.map(({ name, key, row }) => map(name, key.types[1] as KeyType<unknown>, row.types[1]));

export default defineModule({
  queries: {
    changed: query({
      returns: t.array(t.string()),
      handler: (cx) =>
        cases.filter((it, at) => !it.isAsBefore(maps[at]?.entries(cx).first())).map(({ name }) => name),
    }),
  },
});
