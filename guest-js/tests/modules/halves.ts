// A shop whose data has owners, for ../halves.test.ts. It stores a sale under any id, as a module without strict keys
// could.
//
// The option `owner` names the partition key with which a split moves the data. With `ownerOf`, the data follows a
// sale. `addsTo` says what each sale adds to the item `total`, which a split computes again for each half.
//
// `key` names the argument that selects the partition of a call, and `""` means its only argument. `idOf` says that
// this key is the id of a sale, so that it still leads to the sale after a split. `perPartition` confirms that a
// receipt needs to be unique only within its partition.

import {
  command,
  defineModule,
  item,
  jobs,
  message,
  outbox,
  ownerOf,
  query,
  set,
  t,
  table,
  timers,
} from "quorate";

const Sale = t.object({ customer: t.string(), receipt: t.u32(), cents: t.uint() });
const Remark = t.object({ id: t.uint(), number: t.uint() });

const sales = table("sales", t.uint(), Sale, {
  owner: (_, sale) => sale.customer,
  addsTo: { total: (_, sale) => sale.cents },
})
  .index("byReceipt", t.u32(), (sale) => sale.receipt, { unique: true })
  .index("byCustomer", t.string(), (sale) => sale.customer, { totals: { sum: (sale) => sale.cents } });
/** The remarks that have arrived. Each has the id of its sale, its position in the order of arrival, and its number. */
const lines = set("lines", t.tuple(t.uint(), t.uint(), t.uint()), { owner: ([id]) => ownerOf(sales, id) });
const total = item("total", t.uint(), { owner: "summed" });
const reminders = timers("reminders", t.uint(), () => {}, { owner: (id) => ownerOf(sales, id) });
const mails = jobs("mails", t.string(), { owner: (to) => to });
const remarks = outbox("shop/remark", Remark, {
  key: "id",
  // No remark should be refused. Throwing stops the messages, and so fails the test.
  onRefused(_cx, _remark, refusal) {
    throw refusal;
  },
});

export default defineModule({
  perPartition: ["index sales-by-receipt"],

  commands: {
    sell: command({
      args: { id: t.uint(), customer: t.string() },
      handler(cx, { id, customer }) {
        const cents = 100 * id;
        if (!sales.has(cx, id)) total.set(cx, (total.get(cx) ?? 0) + cents);
        sales.set(cx, id, { customer, receipt: id, cents });
      },
    }),
    setTotal: command({ args: t.uint(), handler: (cx, cents) => total.set(cx, cents) }),
    remind: command({ args: t.uint(), handler: (cx, id) => reminders.set(cx, id, cx.time + 3_600_000) }),
    mail: command({ args: t.string(), returns: t.u64(), handler: (cx, to) => mails.submit(cx, to) }),
    sendRemark: command({ args: Remark, handler: (cx, remark) => remarks.send(cx, remark) }),
  },

  queries: {
    remarks: query({
      args: t.uint(),
      key: "",
      idOf: sales,
      returns: t.array(t.uint()),
      handler: (cx, id) => [...lines.keys(cx, { prefix: [id] })].map((line) => line[2]),
    }),
    waitingMails: query({ returns: t.uint(), handler: (cx) => mails.totals(cx).waiting }),
  },

  messages: {
    remark: message({
      from: ["till"],
      args: Remark,
      key: "id",
      idOf: sales,
      handler(cx, { id, number }) {
        const position = [...lines.keys(cx, { prefix: [id] })].length;
        lines.add(cx, [id, position, number]);
      },
    }),
  },
});
