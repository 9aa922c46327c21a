// The module of ../feeds.test.ts: a board whose posts are numbers. Its three feeds differ in their retention.

import { command, defineModule, feed, query, t } from "quorate";

const feeds = {
  archive: feed("archive", t.u32()),
  posts: feed("posts", t.u32(), { keepLast: 2 }),
  recent: feed("recent", t.u32(), { keepFor: 60_000 }),
};
const Name = t.enum("archive", "posts", "recent");
const after = t.string().optional();

export default defineModule({
  commands: {
    post: command({
      args: { feed: Name, keys: t.array(t.string()), first: t.u32(), last: t.u32() },
      handler(cx, { feed, keys, first, last }) {
        for (let post = first; post <= last; post++) feeds[feed].appendFor(cx, keys, post);
      },
    }),
  },
  queries: {
    all: query({
      args: { feed: Name, after },
      returns: t.feedPage(t.u32()),
      handler: (cx, { feed, after }) => feeds[feed].read(cx, after),
    }),
    of: query({
      args: { feed: Name, name: t.string(), after },
      key: "name",
      returns: t.feedPage(t.u32()),
      handler: (cx, { feed, name, after }) => feeds[feed].readFor(cx, name, after),
    }),
  },
});
