// The shop of ../upgrades.test.ts, with the state version 4. Its migrations change nothing. A deployment runs only one
// migration, and `to: 4` declares that the one from 2 includes the work of the one from 3. The one from 1 declares no
// such thing, so a deployment over version 1 would skip the migration from 2, and is refused.

import { defineModule, t, table } from "quorate";

table("lots", t.uint(), t.object({ title: t.string(), cents: t.uint() }));

const keep = () => {};

export default defineModule({
  stateVersion: 4,
  // The earlier version shop-3.ts has these collections, and this version gives them up.
  dropped: ["notes", "fee", "total", "steps"],
  migrateFrom: { 1: keep, 2: { to: 4, migrate: keep }, 3: keep },
});
