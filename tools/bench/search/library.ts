// A lending library with planted bugs. measure.mjs turns on one at a time.

import { command, defineModule, item, map, type ReadContext, Refusal, schedule, sequence, t, timers } from "quorate";

const HOUR = 3_600_000;
const DAY = 24 * HOUR;
const LOANS_MAX = 5;
/** A book may be this late without a fine. */
const GRACE = 3 * DAY;
const FINE = 250;

const bug = item("bug", t.string());
const books = map("books", t.string(), t.object({ copies: t.uint(), free: t.uint(), waiting: t.array(t.string()) }));
const loans = map("loans", t.uint(), t.object({ reader: t.string(), book: t.string(), due: t.number(), renewals: t.uint() }));
const fines = map("fines", t.string(), t.uint());
const owed = item("owed", t.int());
const ids = sequence("ids");

const planted = (cx: ReadContext, name: string) => bug.get(cx) === name;
const forReaders = { usersOnly: true, allow: () => true } as const;

function refuse(code: number, message: string): never {
  throw new Refusal(code, message);
}

const bookOf = (cx: ReadContext, book: string) => books.get(cx, book) ?? refuse(1, "no such book");

function loanOf(cx: ReadContext, loan: number, reader: string) {
  const row = loans.get(cx, loan) ?? refuse(2, "no such loan");
  return row.reader === reader ? row : refuse(3, "not your loan");
}

/** A book that is 30 days late counts as lost. */
const losses = timers("losses", t.uint(), (cx, loan) => {
  const row = loans.get(cx, loan);
  if (!row) return;
  const book = bookOf(cx, row.book);
  loans.delete(cx, loan);
  if (row.renewals > 0 && planted(cx, "lost-renewed-book-stays")) return;
  books.set(cx, row.book, { ...book, copies: book.copies - 1 });
});

// Makes long waits costly for the search.
schedule("sweep", "0 */6 * * *", () => {});

export default defineModule({
  commands: {
    plant: command({ args: { bug: t.string() }, handler: (cx, args) => bug.set(cx, args.bug) }),
    stock: command({
      description: "Adds copies of a book, such as `B-1`.",
      args: { book: t.string(), copies: t.u8() },
      handler(cx, { book, copies }) {
        if (!/^B-\d+$/.test(book)) refuse(4, "not a shelf mark");
        const old = books.get(cx, book) ?? { copies: 0, free: 0, waiting: [] };
        books.set(cx, book, { ...old, copies: old.copies + copies, free: old.free + copies });
      },
    }),
    borrow: command({
      ...forReaders,
      args: { book: t.string() },
      returns: t.uint(),
      handler(cx, { book }) {
        const reader = cx.user.id;
        const { copies, free, waiting } = bookOf(cx, book);
        if (free === 0) refuse(5, "all copies are out");
        const next = waiting.at(waiting.length > 2 && planted(cx, "last-of-three-goes-first") ? -1 : 0);
        if (next !== undefined && next !== reader) refuse(6, "reserved");
        const count = loans.values(cx).filter((loan) => loan.reader === reader).toArray().length;
        if (count >= LOANS_MAX + Number(planted(cx, "sixth-loan"))) refuse(7, "too many loans");
        books.set(cx, book, { copies, free: free - 1, waiting: waiting.filter((other) => other !== reader) });
        const id = ids.next(cx);
        const due = cx.time + 14 * DAY;
        loans.set(cx, id, { reader, book, due, renewals: 0 });
        losses.set(cx, id, due + 30 * DAY);
        return id;
      },
    }),
    reserve: command({
      ...forReaders,
      args: { book: t.string() },
      handler(cx, { book }) {
        const row = bookOf(cx, book);
        const compared = planted(cx, "second-reservation") ? row.waiting.slice(-2) : row.waiting;
        if (compared.includes(cx.user.id)) refuse(8, "you are waiting already");
        books.set(cx, book, { ...row, waiting: [...row.waiting, cx.user.id] });
      },
    }),
    renew: command({
      ...forReaders,
      args: { loan: t.uint() },
      handler(cx, { loan }) {
        const row = loanOf(cx, loan, cx.user.id);
        if (row.renewals === 2) refuse(9, "no further renewal");
        const skipsCheck = row.renewals === 1 && planted(cx, "second-renewal-ignores-reservations");
        if (!skipsCheck && bookOf(cx, row.book).waiting.length > 0) refuse(6, "reserved");
        const due = row.due + 7 * DAY;
        loans.set(cx, loan, { ...row, due, renewals: row.renewals + 1 });
        losses.set(cx, loan, due + 30 * DAY);
      },
    }),
    giveBack: command({
      ...forReaders,
      args: { loan: t.uint() },
      handler(cx, { loan }) {
        const { reader, book, due } = loanOf(cx, loan, cx.user.id);
        const row = bookOf(cx, book);
        books.set(cx, book, { ...row, free: row.free + 1 });
        loans.delete(cx, loan);
        losses.cancel(cx, loan);
        if (cx.time - due <= GRACE - (planted(cx, "grace-ends-an-hour-early") ? HOUR : 0)) return;
        fines.set(cx, reader, (fines.get(cx, reader) ?? 0) + FINE);
        owed.set(cx, (owed.get(cx) ?? 0) + FINE);
      },
    }),
    pay: command({
      ...forReaders,
      args: { cents: t.u16() },
      handler(cx, { cents }) {
        const fine = fines.get(cx, cx.user.id) ?? refuse(10, "no fine");
        if (cents > fine) refuse(11, "too much");
        fines.set(cx, cx.user.id, fine - cents);
        owed.set(cx, (owed.get(cx) ?? 0) - cents);
      },
    }),
    waive: command({
      usersOnly: true,
      allow: (user) => user.claims.role === "staff",
      args: { reader: t.string() },
      handler(cx, { reader }) {
        const fine = fines.get(cx, reader) ?? refuse(10, "no fine");
        const waived = planted(cx, "waiver-ignores-a-payment") ? Math.ceil(fine / FINE) * FINE : fine;
        fines.delete(cx, reader);
        owed.set(cx, (owed.get(cx) ?? 0) - waived);
      },
    }),
  },
  invariants: {
    booksAddUp(cx) {
      const all = loans.values(cx).toArray();
      for (const [book, { copies, free, waiting }] of books.entries(cx)) {
        if (free + all.filter((loan) => loan.book === book).length !== copies) throw new Error("a copy is missing");
        if (new Set(waiting).size < waiting.length) throw new Error("a reader waits twice");
      }
      for (const own of Map.groupBy(all, ({ reader }) => reader).values()) {
        if (own.length > LOANS_MAX) throw new Error("too many loans");
      }
    },
    finesAddUp(cx) {
      let sum = 0;
      for (const fine of fines.values(cx)) sum += fine;
      if (sum !== (owed.get(cx) ?? 0)) throw new Error(`the fines add up to ${sum}`);
    },
  },
  rules: {
    readersAreTreatedFairly({ call, error, before, after, user, time }) {
      if (call.kind !== "command" || error) return;
      if (call.name === "borrow") {
        const next = before.get(books, call.args.book)?.waiting[0];
        if (next !== undefined && next !== user?.id) throw new Error(`${next} was next`);
      }
      const loan = call.name === "renew" || call.name === "giveBack" ? before.get(loans, call.args.loan) : undefined;
      if (!loan) return;
      if (call.name === "renew" && before.get(books, loan.book)?.waiting.length) throw new Error("a reader waits");
      const isFined = after.get(owed) !== before.get(owed);
      if (isFined && time - loan.due <= GRACE) throw new Error("a fine within the grace period");
    },
  },
});
