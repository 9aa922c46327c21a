// A module for ../splits.test.ts: tickets with imported ids, and rows that refer to them rightly and wrongly.

import { command, defineModule, map, ownerOf, query, sequence, t } from "quorate";

const ids = sequence("ids");
/** The customer of each ticket. */
const tickets = map("tickets", t.uint(), t.string(), { owner: (_, customer) => customer });
// This owner lacks `ownerOf`.
map("claims", t.uint(), t.uint(), { owner: (_, ticket) => ticket });
const fees = map("fees", t.uint(), t.uint(), { owner: (id) => ownerOf(tickets, id) });
const invoices = map("invoices", t.uint(), t.uint(), { owner: (_, ticket) => ownerOf(tickets, ticket) });
const byId = { args: t.uint(), key: "", returns: t.uint() };

export default defineModule({
  perPartition: ["numbers tickets", "numbers claims"],
  commands: {
    adopt: command({
      args: t.string(),
      key: "",
      handler(cx, customer) {
        for (let id = 1; id <= 2000; id++) tickets.set(cx, id, customer);
      },
    }),
    open: command({
      args: t.string(),
      key: "",
      returns: t.uint(),
      handler(cx, customer) {
        let id = ids.next(cx);
        while (tickets.has(cx, id)) id = ids.next(cx);
        tickets.set(cx, id, customer);
        return id;
      },
    }),
  },
  queries: {
    fee: query({ ...byId, idOf: fees, handler: (cx, id) => fees.get(cx, id) ?? 0 }),
    invoice: query({ ...byId, idOf: invoices, handler: (cx, id) => invoices.get(cx, id) ?? 0 }),
  },
});
