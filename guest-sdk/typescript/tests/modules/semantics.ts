// The module of ../semantics.test.ts. The command `run` runs one of the `cases`: JavaScript that behaves differently
// in a module than in Node.js. The other commands and queries differ in who may call them.

import {
  type Context,
  command,
  defineError,
  defineModule,
  item,
  type Json,
  map,
  query,
  Refusal,
  t,
} from "quorate";

const note = item("note", t.string());

export const SoldOut = defineError("sold-out", {
  code: 2,
  fields: { left: t.u64() },
  message: ({ left }) => `only ${left} are left`,
});

// Top-level state: a constant is allowed, but a variable that commands change is not deterministic.
const loaded = [1, 2, 3].map((number) => number * number);
let counter = 0;

const recurse = (depth: number): number => (depth === 0 ? 0 : 1 + recurse(depth - 1));

const cases = {
  refusal(): never {
    // Half of a surrogate pair, which UTF-8 cannot encode.
    throw new Refusal(1, "half \ud83d");
  },
  namedError(): never {
    throw new SoldOut({ left: 2n ** 60n });
  },
  exception(): never {
    throw new Error("a bug");
  },
  promise: () => Promise.resolve(1) as never,
  wrongResult: () => new Map() as never,
  halfCharacter(cx) {
    note.set(cx, "😀".slice(0, 1));
    return null;
  },
  lateCollection: () => map("late", t.u8(), t.u8()).name,
  time: (cx) => [Date.now(), new Date().getTimezoneOffset(), cx.time],
  random: (cx) => [Math.random(), Math.random(), cx.uuid(), cx.uuidV7()],
  log() {
    console.log("sold", 5n, { to: ["ann"] });
    console.warn("é".repeat(5000));
    return null;
  },
  // Lists those of these globals that exist. `quorateHost` has the host's functions, which only the library may use.
  globals: () =>
    ["fetch", "setTimeout", "Intl", "WeakRef", "process", "require", "quorateHost"].filter(
      (name) => name in globalThis,
    ),
  loaded: () => loaded,
  topLevelCounter: () => ++counter,
  sender: (cx) => [cx.caller ?? null, cx.session ?? null, cx.user?.id ?? null],
  endlessLoop(): never {
    for (;;);
  },
  endlessAllocation(): never {
    for (const all = []; ;) all.push(new ArrayBuffer(1 << 20));
  },
  recursion: () => recurse(200),
  endlessRecursion: () => recurse(-1),
} satisfies Record<string, (cx: Context) => Json>;

type Case = keyof typeof cases;

export default defineModule({
  commands: {
    run: command({
      args: t.enum(...(Object.keys(cases) as [Case])),
      returns: t.json(),
      allow: (user) => user.claims.role === "staff",
      handler(cx, name) {
        // This write shows whether a failed case drops its changes.
        note.set(cx, name);
        return cases[name](cx);
      },
    }),
    // Without `allow`, a command is closed to users.
    closed: command({ handler() {} }),
    // `allow` returns a truthy value other than `true`, which must not admit anybody.
    lax: command({ allow: () => "yes" as never, handler() {} }),
    own: command({ usersOnly: true, allow: () => true, returns: t.string(), handler: (cx) => cx.user.id }),
  },
  queries: {
    sender: query({ public: true, returns: t.json(), handler: (cx) => [cx.isVisitor, cx.user?.id ?? null] }),
    forUsers: query({ allow: () => true, handler() {} }),
    forAnn: query({
      usersOnly: true,
      allow: ({ id }) => id === "ann",
      returns: t.string(),
      handler: (cx) => cx.user.id,
    }),
    note: query({ returns: t.string().optional(), handler: (cx) => note.get(cx) }),
  },
  init: (cx, argument) => argument && note.set(cx, argument),
});
