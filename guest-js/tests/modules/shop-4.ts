// The shop of ../upgrades.test.ts, with the state version 4. Its migrations change nothing. Only the one from 2 says
// that it goes all the way (`to: 4`), so a deployment over version 1 would skip a migration and is refused.

import { defineModule, t, table } from "quorate";

table("lots", t.uint(), t.object({ title: t.string(), cents: t.uint() }));

const keep = () => {};

export default defineModule({
  stateVersion: 4,
  // The earlier version shop-3.ts has these collections, and this version gives them up.
  dropped: ["notes", "fee", "total", "steps"],
  migrateFrom: { 1: keep, 2: { to: 4, migrate: keep }, 3: keep },
});
