// The shop with the state version 3. It has a migration to version 2, and an upgrade after that.

import { defineModule, t, table } from "quorate";

const Lot = t.object({ title: t.string(), euros: t.uint() });

table("lots", t.uint(), Lot).upgrade(3, Lot, (lot) => ({ ...lot, euros: 10 * lot.euros }));

export default defineModule({ stateVersion: 3, migrateFrom: { 1: () => {} } });
