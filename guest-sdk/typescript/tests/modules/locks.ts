// The module of ../rules.test.ts. A session that loses a lock gets its number. There is also a queue of texts.

import { command, defineError, defineModule, item, jobs, map, requests, t, table, timers } from "quorate";

const holders = map("holders", t.u8(), t.uuid());
const ended = item("ended", t.uint());
const losses = requests(t.u8(), { variant: "lost" });
export const mails = jobs("mails", t.u8(), { returns: t.string() });
const queue = table("queue", t.uint(), t.object({ text: t.string() }));
/** Makes the rule `careless` commit this mistake. */
const mistake = item("mistake", t.enum("async", "result", "range", "class"));
const Taken = defineError("taken", { code: 1, fields: {}, message: () => "the lock is taken" });

const leases = timers("leases", t.u8(), (cx, lock) => {
  const holder = holders.get(cx, lock);
  if (holder === undefined) return;
  holders.delete(cx, lock);
  losses.send(cx, holder, lock);
});

export default defineModule({
  commands: {
    acquire: command({
      args: { lock: t.u8() },
      returns: t.u8(),
      handler(cx, { lock }) {
        const isTaken = holders.has(cx, lock);
        holders.set(cx, lock, cx.requireSession());
        mails.submit(cx, lock);
        leases.set(cx, lock, cx.time + 60_000);
        if (isTaken) throw new Taken();
        return lock;
      },
    }),
    // Has a bug: the holder is not told.
    revokeLock: command({ args: t.u8(), allow: () => true, handler: (cx, lock) => holders.delete(cx, lock) }),
    tell: command({ handler() {} }),
    commit: command({
      args: t.enum("async", "result", "range", "class"),
      handler: (cx, kind) => mistake.set(cx, kind),
    }),
    push: command({
      args: { text: t.string() },
      handler: (cx, row) => queue.set(cx, cx.logIndex, row),
    }),
    // Has a bug: takes the newest text if there are more than two.
    pop: command({
      returns: t.string().optional(),
      handler(cx) {
        const rows = queue.entries(cx).toArray();
        const [key, row] = rows.at(rows.length > 2 ? -1 : 0) ?? [];
        if (key !== undefined) queue.delete(cx, key);
        return row?.text;
      },
    }),
  },
  sessionExpired: (cx) => ended.set(cx, (ended.get(cx) ?? 0) + 1),
  rules: {
    holderIsTold(step) {
      for (const [lock, holder] of step.before.entries(holders)) {
        if (step.after.has(holders, lock) || !step.after.hasSession(holder)) continue;
        const isTold = step.requests(losses).some((sent) => sent.session === holder && sent.request === lock);
        if (!isTold) throw new Error("the holder is not told");
      }
    },
    firstInFirstOut(step) {
      const texts = step.model(() => step.before.values(queue).map(({ text }) => text));
      const { call } = step;
      if (call.kind !== "command") return;
      if (call.name === "push") texts.push(call.args.text);
      if (call.name === "pop" && call.response !== texts.shift())
        throw new Error("that text is not the oldest");
    },
    // Describes each step in its model, and fails with these descriptions at the command `tell`.
    observer(step) {
      const { seen } = step.model(() => ({ seen: new Map<number, object>() }));
      if (step.call.kind === "command" && step.call.name === "tell") {
        throw new Error(
          JSON.stringify([...seen.values()], (_, value) => (typeof value === "bigint" ? `${value}n` : value)),
        );
      }
      const { call, session, caller, user, before, after } = step;
      seen.set(step.time, {
        ...{ call, session, caller, user: user?.id, time: step.time, isTaken: step.error instanceof Taken },
        ...{ timer: step.timer(leases), requests: step.requests(losses), ended: after.get(ended) },
        mails: step.jobs(mails).map(({ payload }) => payload),
        // The inner `read` must leave the outer one with its own state.
        locks: before.read((cx) => ({ after: after.keys(holders), before: holders.keys(cx).toArray() })),
      });
    },
    careless(step) {
      const kind = step.after.get(mistake);
      if (kind === "range") step.after.read((cx) => holders.keys(cx));
      if (kind === "class") step.model(() => new Date(0));
      if (kind === "async") return Promise.resolve() as never;
      if (kind === "result") return false as never;
    },
  },
});
