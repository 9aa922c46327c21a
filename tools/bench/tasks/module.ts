// The module of `quorate-bench compare --parts tasks`. module.rs is the same in Rust, and schema.sql in PostgreSQL.
//
// This is the first version, with plain rows. A variant with the feature X gains the lines that begin with `//+X`, and
// loses those that end with `//-X`. ../src/compare/tasks/modules.rs lists the features.

import { type Context, command, defineModule, item, jobs, map, query, t, table, timers } from "quorate";

const PAGE_ROWS = 100;

const Id = t.uint(); //-text-keys
//+text-keys const Id = t.string();
const Note = t.string(); //-nested
//+nested const Address = t.object({ street: t.string(), zip: t.string() });
//+nested const Purchase = t.object({ item: t.string(), count: t.u32(), tags: t.array(t.string()) });
//+nested const Note = t.object({ address: Address, purchases: t.array(Purchase) });

const details = { email: t.string(), name: t.string(), city: t.string(), note: Note };
const InEuros = t.object({ ...details, euros: t.uint() });
const Customer = InEuros; //-cents
//+cents const Customer = t.object({ ...details, cents: t.uint() });

const customers = table("customers", Id, Customer)
  //+cents .upgrade(2, InEuros, ({ email, name, city, note, euros }) => ({ email, name, city, note, cents: 100 * euros }), { back: ({ email, name, city, note, cents }) => ({ email, name, city, note, euros: cents / 100 }) })
  //+staged .index("byName", t.string(), (row) => row.name, { staged: true })
  //+by-name .index("byName", t.string(), (row) => row.name)
  //+by-cents .index("byCents", t.uint(), (row) => row.cents)
  .index("byEmail", t.string(), (row) => row.email, { unique: true })
  .index("byCity", t.string(), (row) => row.city);

const score = item("score", t.uint());
const offers = map("offers", t.uint(), t.string());
const offerEnds = timers("offer-ends", t.uint(), (cx, id) => offers.delete(cx, id));
const stepsLeft = item("steps-left", t.uint());
const steps = timers("steps", t.uint(), step);
const receipts = map("receipts", t.uint(), t.string());
const mails = jobs("mails", t.object({ customer: t.uint() }), {
  returns: t.string(),
  onDone: (cx, job, receipt) => receipts.set(cx, job.payload.customer, receipt),
});

function step(cx: Context, left: number): void {
  stepsLeft.set(cx, left);
  if (left > 0) steps.set(cx, left - 1, cx.time);
}

const add = command({
  args: { id: Id, ...details, euros: t.uint() },
  handler(cx, { id, email, name, city, note, euros }) {
    customers.set(cx, id, { email, name, city, note, euros }); //-cents
    //+cents customers.set(cx, id, { email, name, city, note, cents: 100 * euros });
  },
});

const offer = command({
  args: { first: t.uint(), end: t.uint(), millis: t.uint() },
  handler(cx, { first, end, millis }) {
    for (let id = first; id < end; id++) {
      offers.set(cx, id, "tea");
      offerEnds.set(cx, id, millis);
    }
  },
});

const mail = command({
  args: { first: t.uint(), end: t.uint() },
  handler(cx, { first, end }) {
    for (let customer = first; customer < end; customer++) mails.submit(cx, { customer });
  },
});

const page = query({
  args: { order: t.string(), after: t.string().nullable() },
  returns: t.page(t.object({ id: Id, ...details })),
  handler(cx, { order, after }) {
    let rows = customers.entries(cx);
    if (order === "email") rows = customers.byEmail.entries(cx);
    //+by-name if (order === "name") rows = customers.byName.entries(cx);
    //+by-cents if (order === "cents") rows = customers.byCents.entries(cx);
    return rows.map(([id, { email, name, city, note }]) => ({ id, email, name, city, note })).page(after, PAGE_ROWS);
  },
});

export default defineModule({
  //+cents stateVersion: 2,
  commands: {
    add,
    offer,
    mail,
    rate: command({ args: { value: t.uint() }, handler: (cx, { value }) => score.set(cx, value) }),
    chain: command({ args: { count: t.uint() }, handler: (cx, { count }) => step(cx, count) }),
  },
  queries: {
    page,
    score: query({ returns: t.uint(), handler: (cx) => score.get(cx) ?? 0 }), //-changed
    //+changed score: query({ returns: t.uint(), handler: (cx) => score.get(cx) ?? 1 }),
    hasOffers: query({ returns: t.boolean(), handler: (cx) => offers.keys(cx).first() !== undefined }),
    stepsLeft: query({ returns: t.uint(), handler: (cx) => stepsLeft.get(cx) ?? 0 }),
    receipts: query({ returns: t.uint(), handler: (cx) => receipts.keys(cx).toArray().length }),
  },
});
