// The module of ../corrections.test.ts, with a collection of each kind. A *correction* is an operator's change of a
// row, or retry of a failed job. `edits: false` forbids corrections in a collection.

import { command, defineModule, item, jobs, map, query, sequence, set, t, table } from "quorate";

const Visit = t.object({ phone: t.string(), cents: t.u64(), room: t.u8().optional() });
const visits = table("visits", sequence("ids"), Visit).index("byPhone", t.string(), (visit) => visit.phone, {
  unique: true,
});
map("offsets", t.int(), t.u8());
map("names", t.string(), t.u8());
map("weights", t.string(), t.number());
item("is-open", t.boolean());
set("blocked", t.string());
map("balances", t.uint(), t.uint(), { edits: false });
export const mails = jobs("mails", t.string(), { attempts: 1 });
export const payouts = jobs("payouts", t.u8(), { attempts: 1, onFailed() {} });
export const notices = jobs("notices", t.u8(), { attempts: 1, onFailed() {}, allowRetry: true });

export default defineModule({
  commands: {
    sendMail: command({ returns: t.u64(), handler: (cx) => mails.submit(cx, "hello") }),
    submitOthers: command({
      handler(cx) {
        payouts.submit(cx, 0);
        notices.submit(cx, 0);
      },
    }),
  },
  queries: {
    visitOf: query({
      args: t.string(),
      returns: t.array(t.uint()),
      handler: (cx, phone) => visits.byPhone.keys(cx, { eq: phone }).toArray(),
    }),
    failedMails: query({ returns: t.uint(), handler: (cx) => mails.totals(cx).failed }),
  },
});
