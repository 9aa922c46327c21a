// Notes with a costly owner, for ../steps.test.ts.

import { command, defineModule, query, t, table } from "quorate";
import { costly, Note } from "../costly.ts";

const notes = table("notes", t.uint(), Note, { owner: (_, { author, cost }) => costly(cost, author) });

export default defineModule({
  perPartition: ["numbers notes"],
  commands: {
    add: command({
      args: { id: t.uint(), author: t.string(), cost: t.uint() },
      key: "author",
      handler: (cx, { id, author, cost }) => void notes.set(cx, id, { author, cost }),
    }),
  },
  queries: { count: query({ returns: t.uint(), handler: (cx) => [...notes.keys(cx)].length }) },
});
