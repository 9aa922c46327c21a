// A version of desk.ts with customer numbers and users as partition keys. No function finds a row by its id.

import { command, defineModule, map, plainKey, query, t } from "quorate";

map("tickets", t.uint(), t.string(), { owner: (_, customer) => customer });
// These two owners lack `ownerOf`.
map("claims", t.uint(), t.uint(), { owner: (_, ticket) => ticket });
map("labels", t.uint(), t.uint(), { owner: (_, ticket) => `${ticket}` });
const credits = map("credits", t.uint(), t.uint(), { owner: (_, customer) => plainKey(customer) });

export default defineModule({
  commands: {
    greet: command({ usersOnly: true, key: "cx.user.id", handler() {} }),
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
