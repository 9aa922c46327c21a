// The module for the scenario `application` of the console's test. It has something for each part of the pages Data and
// Jobs. The command `fill` stores all data. Its argument `markup` is a piece of HTML, which the pages must show as
// text.

import { command, defineModule, item, jobs, map, Refusal, schedule, sequence, t, table, timers, words } from "quorate";

const HOUR = 3_600_000;
const PATIENTS = ["Ann Müller", "Ben Okafor", "Chloé Martin", "Dev Patel", "Eva Lindqvist"];

const Visit = t.object({
  patient: t.string(),
  doctor: t.uint(),
  code: t.string(),
  cents: t.u64(),
  time: t.timestamp(),
  remark: t.string().optional(),
});
const visits = table("visits", sequence("a-sequence"), Visit)
  .index("byDoctor", t.uint(), (visit) => visit.doctor)
  .index("byCode", t.string(), (visit) => visit.code, { unique: true })
  .index("byTime", t.timestamp(), (visit) => visit.time)
  .indexEach("byWord", t.string(), (visit) => words(visit.patient));
const notes = map("notes", t.string(), t.string());
// Operators may not correct these rows.
const receipts = map("receipts", t.uint(), t.object({ cents: t.uint() }), { edits: false });
const greeting = item("greeting", t.string());

/** The test's worker fails each of these jobs, except that it never ends one with the payload `slow`. */
export const reminders = jobs("reminders", t.string(), { attempts: 1 });
/** These jobs fail too. They have `onFailed`, so operators may not try them again. */
export const refunds = jobs("refunds", t.string(), { attempts: 1, onFailed() {} });
/** These jobs have no worker. */
export const invoices = jobs("invoices", t.object({ visit: t.uint() }));

const followUps = timers("follow-ups", t.string(), () => {});
// These timers always fail, so that the page Jobs has a failing timer to show.
const alarms = timers("alarms", t.string(), (_cx, text) => {
  throw new Refusal(1, `cannot ring ${text}`);
});
schedule("new-year", "0 0 1 1 *", (cx) => greeting.set(cx, "Happy new year"));

const fill = command({
  args: { markup: t.string() },
  handler(cx, { markup }) {
    // The first visit has the largest amount that its type allows.
    const first = { patient: markup, doctor: 9, code: "first", cents: 2n ** 64n - 1n, time: cx.time };
    visits.insert(cx, () => first);
    for (let number = 2; number <= 60; number++) {
      visits.insert(cx, () => ({
        patient: PATIENTS[number % PATIENTS.length] ?? "",
        doctor: number % 3,
        code: `V-${number}`,
        cents: BigInt(100 * number),
        time: cx.time + number * HOUR,
      }));
    }
    notes.set(cx, markup, markup);
    receipts.set(cx, 1, { cents: 250 });
    greeting.set(cx, "Welcome");
    reminders.submit(cx, markup);
    reminders.submit(cx, "slow");
    refunds.submit(cx, "visit 7");
    invoices.submit(cx, { visit: 1 });
    followUps.set(cx, markup, cx.time + 24 * HOUR);
    alarms.set(cx, markup, cx.time);
  },
});

// The test calls this to change a row while an operator edits it.
const reassign = command({
  args: { visit: t.uint(), doctor: t.uint() },
  handler(cx, { visit, doctor }) {
    visits.patch(cx, visit, { doctor });
  },
});

const crash = command({
  handler(): void {
    throw new Error("the lights are out");
  },
});

export default defineModule({
  commands: { fill, reassign, crash },
  invariants: {
    greetingIsShort(cx) {
      if ((greeting.get(cx) ?? "").length > 20) throw new Error("the greeting is too long");
    },
    greetingIsCalm(cx) {
      if (greeting.get(cx)?.includes("!")) throw new Error("the greeting shouts");
    },
  },
});
