// As fees-deployed.ts, but both conversions also convert the fee.

import { defineModule, t, table } from "quorate";

const Old = t.object({ price: t.uint(), fee: t.uint() });
const Row = Old;
const toCents = (euros: number) => 100 * euros;

table("upgraded", t.uint(), Row).upgrade(2, Old, ({ price, fee }) => ({
  price: toCents(price),
  fee: toCents(fee),
}));
const migrated = table("migrated", t.uint(), Row);

export default defineModule({
  stateVersion: 3,
  migrateFrom: {
    2: (cx) => migrated.migrate(cx, Old, ({ price, fee }) => ({ price: toCents(price), fee: toCents(fee) })),
  },
});
