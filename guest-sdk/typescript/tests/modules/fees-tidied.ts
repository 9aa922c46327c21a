// As fees-deployed.ts, with a new field, a rename in the code, and another helper.

import { defineModule, t, table } from "quorate";

const Old = t.object({ price: t.uint(), fee: t.uint() });
const Row = t.object({
  cents: t.uint().storedAs("price"),
  fee: t.uint(),
  tags: t.array(t.string()).default([]),
});
const toCents = (euros: number) => Math.round(euros * 100);

table("upgraded", t.uint(), Row).upgrade(2, Old, ({ price, fee }) => ({
  cents: toCents(price),
  fee,
  tags: [],
}));
const migrated = table("migrated", t.uint(), Row);

export default defineModule({
  stateVersion: 3,
  migrateFrom: { 2: (cx) => migrated.migrate(cx, Old, ({ price, fee }) => ({ cents: toCents(price), fee })) },
});
