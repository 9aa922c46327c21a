// The version before isolation-2.ts. It stores the cards that the next version upgrades.

import { defineModule, t, table } from "quorate";

const cards = table("cards", t.uint(), t.object({ tag: t.string() }));

export default defineModule({
  init(cx) {
    for (let id = 0; id < 5; id++) cards.set(cx, id, { tag: "red" });
  },
});
