// The module of ../rules.test.ts. A session that loses a lock gets its number. There is also a queue of texts.

import {
  command,
  defineError,
  defineModule,
  item,
  jobs,
  map,
  requests,
  set,
  t,
  table,
  timers,
} from "quorate";

export const holders = map("holders", t.u8(), t.uuid());
export const ended = item("ended", t.uint());
export const losses = requests(t.u8(), { variant: "lost" });
export const mails = jobs("mails", t.u8(), { returns: t.string() });
export const queue = table("queue", t.uint(), t.object({ text: t.string() }));
/** Has each kind of key. */
export const marks = set(
  "marks",
  t.tuple(t.i32(), t.string(), t.u64(), t.uuid(), t.date(), t.timestamp(), t.boolean(), t.bytes()),
);
export const Taken = defineError("taken", { code: 1, fields: {}, message: () => "the lock is taken" });

export const leases = timers("leases", t.u8(), (cx, lock) => {
  const holder = holders.get(cx, lock);
  if (holder === undefined) return;
  holders.delete(cx, lock);
  losses.send(cx, holder, lock);
});

export default defineModule({
  commands: {
    acquire: command({
      args: { lock: t.u8() },
      returns: t.u8(),
      handler(cx, { lock }) {
        const isTaken = holders.has(cx, lock);
        holders.set(cx, lock, cx.requireSession());
        mails.submit(cx, lock);
        leases.set(cx, lock, cx.time + 60_000);
        if (isTaken) throw new Taken();
        return lock;
      },
    }),
    // Has a bug: the holder is not told.
    revokeLock: command({ args: t.u8(), allow: () => true, handler: (cx, lock) => holders.delete(cx, lock) }),
    mark: command({
      args: { id: t.i32(), text: t.string() },
      handler(cx, { id, text }) {
        const uuid = "00112233-4455-6677-8899-aabbccddeeff";
        marks.add(cx, [id, text, 2n ** 63n, uuid, "1969-07-20", 1.5, true, Uint8Array.of(0, 255)]);
      },
    }),
    push: command({
      args: { text: t.string() },
      handler: (cx, row) => queue.set(cx, cx.logIndex, row),
    }),
    // Has a bug: takes the newest text if there are more than two.
    pop: command({
      returns: t.string().optional(),
      handler(cx) {
        const rows = queue.entries(cx).toArray();
        const [key, row] = rows.at(rows.length > 2 ? -1 : 0) ?? [];
        if (key !== undefined) queue.delete(cx, key);
        return row?.text;
      },
    }),
  },
  sessionExpired: (cx) => ended.set(cx, (ended.get(cx) ?? 0) + 1),
});
