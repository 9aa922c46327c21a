// A version of desk.ts with customer numbers and users as partition keys.

import { command, defineModule, map, plainKey, query, t } from "quorate";

const tickets = map("tickets", t.uint(), t.string(), { owner: (_, customer) => customer });
// These two owners lack `ownerOf`.
const claims = map("claims", t.uint(), t.uint(), { owner: (_, ticket) => ticket });
map("labels", t.uint(), t.uint(), { owner: (_, ticket) => `${ticket}` });
const credits = map("credits", t.uint(), t.uint(), { owner: (_, customer) => plainKey(customer) });

export default defineModule({
  perPartition: ["numbers claims"],
  commands: {
    greet: command({ usersOnly: true, allow: () => true, key: "cx.user.id", handler() {} }),
    storeTicket: command({
      args: { id: t.uint(), customer: t.string() },
      key: "customer",
      handler: (cx, { id, customer }) => tickets.set(cx, id, customer),
    }),
    claimTicket: command({
      args: t.uint(),
      key: "",
      idOf: tickets,
      handler(cx, id) {
        tickets.delete(cx, id);
        claims.set(cx, id, id);
      },
    }),
  },
  queries: {
    credit: query({
      args: t.uint(),
      key: "",
      idOf: null,
      returns: t.uint(),
      handler: (cx, customer) => credits.get(cx, customer) ?? 0,
    }),
  },
});
