// The shop with the state version 4. Its migration from 2 says that it includes the one from 3.

import { defineModule, t, table } from "quorate";

table("lots", t.uint(), t.object({ title: t.string(), cents: t.uint() }));

const keep = () => {};

export default defineModule({
  stateVersion: 4,
  dropped: ["notes", "fee", "total", "steps"],
  migrateFrom: { 1: keep, 2: { to: 4, migrate: keep }, 3: keep },
});
