// The next version of feeds.ts. It renames `archive`, and turns the posts of `recent` into objects.

import { defineModule, feed, query, t } from "quorate";

const history = feed("history", t.u32());
feed("posts", t.u32(), { keepLast: 1 });
const Post = t.object({ number: t.u32() });
const recent = feed("recent", Post).upgrade(2, t.u32(), (number) => ({ number }), {
  back: (post) => post.number,
});
const after = t.string().optional();

export default defineModule({
  stateVersion: 2,
  queries: {
    history: query({
      args: { name: t.string(), after },
      returns: t.feedPage(t.u32()),
      handler: (cx, { name, after }) => history.readFor(cx, name, after),
    }),
    recent: query({
      args: { after },
      returns: t.feedPage(Post),
      handler: (cx, { after }) => recent.read(cx, after),
    }),
  },
  migrateFrom: { 1: (cx) => history.renameFrom(cx, "archive") },
  migrateDownTo: { 1: (cx) => feed("archive", t.u32()).renameFrom(cx, "history") },
});
