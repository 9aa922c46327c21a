// A successor of shop-picky.ts whose migration reads indexes, for ../upgrades.test.ts.

import { defineModule, t, table } from "quorate";

const Lot = t.object({ title: t.string(), euros: t.uint() });
const lots = table("lots", t.uint(), Lot)
  .index("byTitle", t.string(), (lot) => lot.title, { unique: true, totals: true })
  .index("byEuros", t.uint(), (lot) => lot.euros);
const bids = table("bids", t.uint(), t.uint()).index("byLot", t.uint(), (lot) => lot);

export default defineModule({
  stateVersion: 2,
  dropped: ["old-notes", "fee"],
  migrateFrom: {
    1(cx, { argument, cursor }) {
      if (argument === "convert") lots.migrate(cx, Lot, (lot) => lot);
      if (!lots.byTitle.find(cx, "lot 1")) throw new Error("the valid index lacks a row");
      if (cursor === undefined) {
        if (argument === "bypass") table("lots", t.uint(), Lot).patch(cx, 1, { title: "other" });
        bids.set(cx, 1, 1);
        return { cursor: "read" };
      }
      if (!bids.byLot.find(cx, 1) || !lots.byEuros.find(cx, 1)) throw new Error("a new index lacks a row");
      return undefined;
    },
  },
});
