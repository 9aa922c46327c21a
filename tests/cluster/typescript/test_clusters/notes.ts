// A module for the tests of `startCluster`. A second version differs only in `VERSION`.

import { command, defineError, defineModule, item, query, t } from "quorate";

const VERSION = 1;
const note = item("note", t.string());

export const TooLong = defineError("too-long", {
  code: 1,
  fields: { most: t.uint() },
  message: ({ most }) => `a note has at most ${most} characters`,
});

export default defineModule({
  commands: {
    write: command({
      args: t.string(),
      handler(cx, text) {
        if (text.length > 30) throw new TooLong({ most: 30 });
        if (text === "") throw new TypeError("on purpose");
        console.log(`wrote ${text}`);
        note.set(cx, text);
      },
    }),
    sender: command({ returns: t.string(), handler: (cx) => cx.session ?? "nobody" }),
  },
  queries: {
    read: query({ returns: t.string(), handler: (cx) => `${VERSION}: ${note.get(cx)}` }),
  },
  invariants: {
    noteIsPolite(cx) {
      if (note.get(cx) === "rude") throw new Error("the note is rude");
    },
  },
  sessionExpired(cx, _session, reason, { role }) {
    if (role === "fragile") throw new TypeError("on purpose");
    note.set(cx, `${role} ${reason}`);
  },
});
