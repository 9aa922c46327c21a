// The shop with the state version 2: it has cents, and another name for its notes.

import { defineModule, item, map, query, sequence, t, table } from "quorate";

const OldLot = t.object({ title: t.string(), euros: t.uint() });
const Lot = t.object({ title: t.string(), cents: t.uint() });

const lots = table("lots", t.uint(), Lot).index("byCents", t.uint(), (lot) => lot.cents);
const notes = map("notes", t.uint(), t.string());
const fee = item("fee", t.uint());
const total = item("total", t.uint());
const steps = sequence("steps");

export default defineModule({
  stateVersion: 2,
  queries: {
    summary: query({
      returns: t.json(),
      allow: () => true,
      handler: (cx) => ({
        dearest: lots.byCents.values(cx).descending().first() ?? null,
        lastNote: notes.keys(cx).descending().first() ?? null,
        fee: fee.get(cx) ?? null,
        total: total.get(cx) ?? null,
        steps: steps.last(cx),
      }),
    }),
  },
  migrateFrom: {
    1(cx, { argument, cursor }) {
      if (argument === "early write") steps.next(cx);
      fee.migrate(cx, t.uint(), (euros) => 100 * euros);
      try {
        lots.migrate(cx, OldLot, ({ title, euros }) => ({ title, cents: 100 * euros }));
      } catch (error) {
        if (argument === "catch") return undefined;
        throw error;
      }
      notes.renameFrom(cx, "old-notes");
      lots.migrateEach(cx, (lot) => total.set(cx, (total.get(cx) ?? 0) + lot.cents));
      if (argument === "bypass" && !cursor)
        map("lots", t.uint(), Lot).set(cx, 1, { title: "gold", cents: 999 });
      steps.next(cx);
      return cursor === undefined ? { cursor: "once more" } : undefined;
    },
  },
  migrateDownTo: {
    1(cx) {
      map("lots", t.uint(), OldLot).migrate(cx, Lot, ({ title, cents }) => ({ title, euros: cents / 100 }));
      map("old-notes", t.uint(), t.string()).renameFrom(cx, "notes");
      fee.migrate(cx, t.uint(), (cents) => cents / 100);
      total.delete(cx);
    },
  },
});
