// A version of desk.ts in which the owner of a claim is a customer number, which may equal the id of a ticket.

import { defineModule, map, query, t } from "quorate";

map("tickets", t.uint(), t.string(), { owner: (_, customer) => customer });
const claims = map("claims", t.uint(), t.uint(), { owner: (_, customer) => customer });

export default defineModule({
  queries: {
    claim: query({
      args: t.uint(),
      key: "",
      idOf: null,
      returns: t.uint(),
      handler: (cx, customer) => claims.get(cx, customer) ?? 0,
    }),
  },
});
