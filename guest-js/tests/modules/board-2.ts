// The next version of board-1.ts, for ../lost-data.test.ts: it renames all collections but `cards`, whose rows
// lose the field `remark`. Its migration deletes the cards.
//
// With the argument "forgetful", the migration ends early. With "twice", it renames two collections to `numbers`.
//
// The early end leaves "motto" and "ids" under their old names. `dropped` allows the loss of "motto", so that the test
// can check that the refusal names "ids", but not "motto".

import { command, defineModule, deleteCollection, item, jobs, map, sequence, t, timers } from "quorate";

map("cards", t.uint(), t.object({ title: t.string() }));
const numbers = sequence("numbers");
const slogan = item("slogan", t.string());
const deadlines = timers("deadlines", t.uint(), () => {}).alias("reminders");
const letters = jobs("letters", t.object({ text: t.string() }), { capability: "mailer=v1" });

export default defineModule({
  stateVersion: 2,
  dropped: ["motto"],
  commands: {
    look: command({
      returns: t.json(),
      handler(cx) {
        // The first version has set this timer, under the name "reminders".
        deadlines.cancel(cx, 11);
        return [numbers.next(cx), slogan.get(cx) ?? null, letters.get(cx, 1n)?.payload.text ?? null];
      },
    }),
  },
  migrateFrom: {
    1(cx, { argument }) {
      letters.renameFrom(cx, "mails");
      letters.migrate(cx, t.string(), (text) => ({ text }));
      if (argument === "forgetful") return;
      deleteCollection(cx, "cards");
      if (argument === "twice") numbers.renameFrom(cx, "motto");
      numbers.renameFrom(cx, "ids");
      slogan.renameFrom(cx, "motto");
    },
  },
});
