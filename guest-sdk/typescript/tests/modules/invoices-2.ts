// The orders of invoices-1.ts, with a migration whose argument says where it keeps its state.

import { type Context, defineModule, item, map, query, sequence, t } from "quorate";

const orders = map("orders", t.uint(), t.object({ cents: t.uint() }));
const notes = map("notes", t.uint(), t.array(t.string()));
const total = item("total", t.uint());
const numbers = sequence("numbers");

let topLevel = 0;

const MIGRATIONS: Record<string, (cx: Context) => void> = {
  stored(cx) {
    orders.migrateEach(cx, ({ cents }, id) => {
      total.set(cx, (total.get(cx) ?? 0) + cents);
      notes.set(cx, id, [`${numbers.next(cx)}`]);
    });
  },
  random(cx) {
    const batch = cx.uuid();
    orders.migrateEach(cx, (_, id) => notes.set(cx, id, [cx.uuid(), batch, `${cx.time} ${cx.logIndex}`]));
  },
  sum(cx) {
    let sum = 0;
    orders.migrateEach(cx, ({ cents }) => (sum += cents));
    total.set(cx, sum);
  },
  list(cx) {
    const ids: number[] = [];
    orders.migrateEach(cx, (_, id) => ids.push(id));
    total.set(cx, ids.length);
  },
  "top level": (cx) => orders.migrateEach(cx, (_, id) => notes.set(cx, id, [`${++topLevel}`])),
  "early read"(cx) {
    const isFirst = !notes.has(cx, 0);
    orders.migrateEach(cx, (_, id) => notes.set(cx, id, [`${isFirst}`]));
  },
};

export default defineModule({
  stateVersion: 2,
  migrateFrom: { 1: (cx, { argument }) => MIGRATIONS[argument]?.(cx) },
  queries: {
    total: query({ returns: t.uint().optional(), handler: (cx) => total.get(cx) }),
    /** Counts the different values at this position of the notes. */
    distinct: query({
      args: t.uint(),
      returns: t.uint(),
      handler: (cx, position) => new Set([...notes.values(cx)].map((note) => note[position])).size,
    }),
  },
});
