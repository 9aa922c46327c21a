// The module of ../isolation.test.ts. Its functions all leave something in memory, mostly by raising `turns`.

import {
  type Context,
  command,
  defineError,
  defineModule,
  jobs,
  map,
  message,
  outbox,
  query,
  type ReadContext,
  t,
  table,
} from "quorate";

let turns = 0;
const RED = /red/g;

const Declined = defineError("declined", { code: 1, fields: { name: t.string() }, message: "declined" });

const Note = t.object({ name: t.string(), turn: t.uint(), random: t.number(), id: t.uuid() });
const notes = map("notes", t.string(), Note);

/** Stores what a handler sees. Refuses afterwards if the name begins with "bad". */
function note(cx: Context, name: string): void {
  notes.set(cx, name, { name, turn: ++turns, random: Math.random(), id: cx.uuid() });
  if (name.startsWith("bad")) throw new Declined({ name });
}

const Card = t.object({ tag: t.string(), turn: t.uint() });
const cards = table("cards", t.uint(), Card)
  .upgrade(2, t.object({ tag: t.string() }), ({ tag }) => ({ tag, turn: ++turns }))
  .index("byRed", t.string(), ({ tag }) => (RED.test(tag) ? tag : undefined), {
    totals: { sum: () => ++turns },
  })
  .indexEach("byTurn", t.uint(), (card) => {
    if (card.tag === "bad") throw new Declined({ name: card.tag });
    card.tag = "changed";
    return [++turns];
  })
  .index("byTag", t.string(), ({ tag }) => tag);

const letters = outbox("self/letter", t.string(), { onRefused: (cx, name) => note(cx, `returned ${name}`) });
const parcels = jobs("parcels", t.string(), {
  capability: "parcels=v1",
  attempts: 1,
  onFailed: (cx, job) => note(cx, job.payload),
});

/** Returns the name in the `Declined` that `work` throws, if any. */
function declinedName(work: () => void): string[] {
  try {
    work();
    return [];
  } catch (error) {
    if (error instanceof Declined) return [error.fields.name];
    throw error;
  }
}

class Greeter {
  #user: string | undefined;

  greet(cx: ReadContext): string {
    this.#user ??= cx.user?.id;
    return `hello ${this.#user}`;
  }
}
const greeter = new Greeter();

const Names = t.array(t.string());

export default defineModule({
  stateVersion: 2,
  commands: {
    send: command({
      args: Names,
      handler(cx, names) {
        for (const name of names) letters.send(cx, name);
      },
    }),
    submit: command({
      args: Names,
      handler(cx, names) {
        for (const name of names) parcels.submit(cx, name);
      },
    }),
    fail: command({
      args: t.array(t.u64()),
      returns: Names,
      handler: (cx, ids) => ids.flatMap((id) => declinedName(() => parcels.fail(cx, id, "lost"))),
    }),
    addCards: command({
      args: Names,
      returns: Names,
      handler: (cx, tags) =>
        tags.flatMap((tag, id) => declinedName(() => cards.set(cx, id, { tag, turn: 0 }))),
    }),
  },
  queries: {
    greet: query({ allow: () => true, returns: t.string(), handler: greeter.greet.bind(greeter) }),
    notes: query({ returns: t.array(Note), handler: (cx) => notes.values(cx).toArray() }),
    failedParcels: query({ returns: t.uint(), handler: (cx) => parcels.totals(cx).failed }),
    cardTurns: query({
      returns: t.array(t.uint()),
      handler: (cx) => [...cards.values(cx)].map(({ turn }) => turn),
    }),
    indexed: query({
      returns: t.object({ count: t.uint(), sum: t.uint(), firstTurn: t.uint(), unchanged: t.uint() }),
      handler: (cx) => ({
        count: cards.byRed.count(cx, { eq: "red" }),
        sum: cards.byRed.sum(cx, { eq: "red" }),
        firstTurn: cards.byTurn.keys(cx, { eq: 1 }).toArray().length,
        unchanged: cards.byTag.keys(cx, { eq: "red" }).toArray().length,
      }),
    }),
  },
  messages: { letter: message({ from: ["self"], args: t.string(), handler: note }) },
  sessionExpired: (cx) => note(cx, "session"),
});
