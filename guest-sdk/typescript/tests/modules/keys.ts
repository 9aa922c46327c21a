// A module for ../keys.test.ts, which checks that a generated id belongs to the partition of its customer.
// Commands, timers, jobs and messages each call `note`, which generates a number and a UUID, and stores them with the
// customer. sim/tests/sim/keys.rs has the same module in Rust.
//
// A `key` names the argument that selects the partition. The empty `key` means the whole argument.

import {
  type Context,
  command,
  defineModule,
  jobs,
  map,
  message,
  outbox,
  query,
  Refusal,
  sequence,
  set,
  t,
  timers,
} from "quorate";

const Note = t.object({ customer: t.string(), uuid: t.uuid() });
const ids = sequence("ids");
const notes = map("notes", t.uint(), Note);
const coupons = set("coupons", t.string());

function note(cx: Context, customer: string): number {
  const id = ids.next(cx);
  notes.set(cx, id, { customer, uuid: cx.uuidV7() });
  return id;
}

const reminders = timers("reminders", t.tuple(t.string(), t.u8()), (cx, [customer]) => note(cx, customer));
export const mails = jobs("mails", t.string(), {
  attempts: 1,
  onDone: (cx, job) => note(cx, job.payload),
  onFailed: (cx, job) => note(cx, job.payload),
});
const Gift = t.object({ from: t.string(), to: t.string() });
// `self/gift` names the message `gift` of this same service, which `messages` below receives.
const gifts = outbox("self/gift", Gift, { key: "to", onRefused: (cx, { from }) => note(cx, from) });

export default defineModule({
  commands: {
    order: command({ args: t.string(), key: "", returns: t.uint(), handler: note }),
    remind: command({
      args: t.string(),
      key: "",
      handler: (cx, customer) => reminders.set(cx, [customer, 1], cx.time + 1000),
    }),
    mail: command({ args: t.string(), key: "", returns: t.u64(), handler: (cx, to) => mails.submit(cx, to) }),
    give: command({ args: Gift, key: "from", handler: (cx, gift) => gifts.send(cx, gift) }),
    // This command has no `key`. `forKey` makes the new ids belong to the partition of the customer all the same.
    bill: command({
      args: t.string(),
      returns: t.uint(),
      handler: (cx, customer) => cx.forKey(customer, () => note(cx, customer)),
    }),
    nextId: command({ returns: t.uint(), handler: (cx) => ids.next(cx) }),
    claim: command({
      usersOnly: true,
      allow: () => true,
      key: "cx.user.id",
      handler(cx) {
        if (!coupons.add(cx, cx.user.id)) throw new Refusal(1, "only one");
        note(cx, cx.user.id);
      },
    }),
  },
  queries: {
    hasCoupon: query({
      usersOnly: true,
      allow: () => true,
      key: "cx.user.id",
      returns: t.boolean(),
      handler: (cx) => coupons.has(cx, cx.user.id),
    }),
    notes: query({ returns: t.array(t.tuple(t.uint(), Note)), handler: (cx) => notes.entries(cx).toArray() }),
  },
  messages: {
    gift: message({
      from: ["self"],
      args: Gift,
      key: "to",
      handler(cx, { to }) {
        if (to === "nobody") throw new Refusal(2, "there is no such customer");
        note(cx, to);
      },
    }),
  },
});
