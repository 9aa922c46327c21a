// A module that calls each function of the library, and stores each type in each collection.
//
// `cargo xtask freeze` saves this module at each release, with the bytes that it has stored. Later releases must build
// the saved copy, and store the same bytes. So the logic here is arbitrary, and many values are edge cases on purpose.

import {
  type Bounds,
  byteLength,
  type Context,
  command,
  defineError,
  defineModule,
  deleteCollection,
  type Infer,
  item,
  type Json,
  jobs,
  map,
  message,
  outbox,
  query,
  type Range,
  Refusal,
  requests,
  schedule,
  sequence,
  set,
  t,
  table,
  timers,
} from "quorate";

type Tree = { children: Tree[] };

export const Parcel = t
  .object({
    owner: t.string().describe("The id of a user."),
    code: t.u32().optional(),
    note: t.string().nullable(),
    copies: t.uint({ min: 1, max: 9 }).default(1),
    small: t.tuple(t.i8(), t.u8(), t.i16(), t.u16(), t.i32(), t.int(), t.boolean(), t.null()),
    large: t.tuple(t.i64(), t.u64()),
    weights: t.array(t.number()),
    due: t.timestamp(),
    id: t.uuid(),
    label: t.bytes(),
    state: t.enum("new", "sent"),
    size: t.union(t.literal("letter"), t.object({ litres: t.uint() })),
    stamps: t.record(t.int()),
    contents: t.recursive<Tree>("Tree", (tree) => t.object({ children: t.array(tree) })),
    extra: t.json(),
  })
  .named("Parcel");

export const NoParcel = defineError("no-parcel", {
  code: 1,
  description: "The user has sent nothing.",
  fields: { owner: t.string() },
  message: ({ owner }) => `${owner} has no parcel`,
});

const Signed = t.tuple(t.i8(), t.i16(), t.i32(), t.int(), t.i64());
const Unsigned = t.tuple(t.u8(), t.u16(), t.u32(), t.uint(), t.u64());
const Others = t.tuple(t.string(), t.boolean(), t.null(), t.timestamp(), t.uuid(), t.bytes(), t.enum("a", "b"));

const name = item("name", t.string());
const ids = sequence("ids");
const tickets = sequence("tickets", t.u64());
const parcels = table("parcels", t.uint(), Parcel)
  .index("byOwner", t.string(), (parcel) => parcel.owner)
  .index("byCode", t.u32(), (parcel) => parcel.code, { unique: true, name: "codes" });
const keys = map("keys", t.tuple(Signed, Unsigned, Others), t.int());
const scratch = map("scratch", t.uint(), t.int());
const events = set("events", t.string());
const pickups = timers("pickups", t.uint(), (cx, id) => parcels.delete(cx, id));
const sweep = timers("sweep", t.null(), (cx) => note(cx, "swept")).alias("broom");
export const news = requests(t.string(), { variant: "news" });
export const deliveries = jobs("deliveries", t.object({ parcel: t.uint() }), {
  capability: "drive=v1",
  attempts: 3,
  leaseSeconds: 50,
  variant: "delivery",
  onFailed: (cx, job) => note(cx, `lost ${job.id}`),
});

const Label = t.object({ text: t.string().alias("title"), colour: t.string().optional() });
const labels = table("labels", sequence("label-ids"), Label);
const stock = map("stock", t.string(), t.uint());
const Move = t.object({ from: t.string(), to: t.string(), count: t.uint() });
const moves = outbox("self/moved", Move, {
  key: "to",
  capacity: 100,
  onRefused: (cx, { from, count }, refusal) => note(cx, `${count} came back to ${from} with ${refusal.code}`),
});
const complaints = outbox("office/complaint", t.string(), { onRefused: (cx) => note(cx, "not heard") });
export const prints = jobs("prints", t.object({ label: t.uint() }), {
  returns: t.object({ pages: t.uint() }),
  worker: "printer",
  attempts: 2,
  leaseSeconds: 50,
  onDone: (cx, job, { pages }) => note(cx, `printed ${pages} pages of ${job.payload.label}`),
  onFailed: (cx, job) => note(cx, `printed nothing of ${job.payload.label}`),
});
schedule("inventory", "*/30 * * * *", (cx, due) => note(cx, `inventory at ${due}`));

const UUID = "30313233-3435-4637-b839-616263646566";
const DUE = 2 ** 41 + 0.25;

function note(cx: Context, event: string): void {
  events.add(cx, event);
}

function parcelOf(owner: string, code: number | undefined): Infer<typeof Parcel> {
  return {
    owner,
    code,
    note: code === undefined ? null : '"zoë"\0😀',
    copies: 2,
    small: [-128, 255, -300, 300, -70_000, -(2 ** 53 - 1), true, null],
    large: [-(2n ** 63n), 2n ** 64n - 1n],
    weights: [0.1, 2, 1.5e-7, 1e21],
    due: DUE,
    id: UUID,
    label: Uint8Array.of(0, 255, 7, 8),
    state: "new",
    size: code === undefined ? "letter" : { litres: 20 },
    stamps: { b: 2, a: 1 },
    contents: { children: [{ children: [] }] },
    extra: { z: [1.5, null, "x"], a: 2n ** 60n },
  };
}

export default defineModule({
  stateVersion: 2,
  dropped: ["drafts"],
  relay: "courier",
  perPartition: [
    "command send-parcel",
    "command complain",
    "query parcels",
    "message complaint",
    "item name",
    "index codes",
    "jobs deliveries",
    "schedule inventory",
    "init",
  ],
  init(cx, argument) {
    name.set(cx, `dépôt ${byteLength(argument)}`);
    tickets.continueAfter(cx, 2n ** 60n);
    sweep.repeat(cx, null, 45_000);
    const others: Infer<typeof Others> = ["a\0ü", true, null, DUE, UUID, Uint8Array.of(0, 255), "b"];
    keys.set(cx, [[-2, -2, -2, -2, -2n], [1, 258, 258, 258, 258n], others], 1);
  },
  commands: {
    sendParcel: command({
      description: "Stores a parcel until it is picked up.",
      args: { code: t.u32().optional() },
      returns: t.uint(),
      aliases: ["post"],
      allow: (user) => user.claims.role !== "banned",
      handler(cx, { code }) {
        const id = ids.next(cx);
        parcels.set(cx, id, parcelOf(cx.user?.id ?? "client", code));
        pickups.set(cx, id, cx.time + 3_600_000);
        return id;
      },
    }),
    deliver: command({
      args: t.u32(),
      returns: t.u64(),
      handler: (cx, attempts) => deliveries.submit(cx, { parcel: ids.last(cx) }, { attempts }),
    }),
    report: command({
      name: "end",
      args: { job: t.u64(), error: t.string().optional() },
      handler(cx, { job, error }) {
        deliveries.renew(cx, job);
        if (error === undefined) deliveries.finish(cx, job);
        else deliveries.fail(cx, job, error);
      },
    }),
    tidy: command({
      returns: t.json(),
      handler(cx): Json {
        for (const key of [1, 2, 3, 4]) scratch.set(cx, key, key);
        scratch.update(cx, 1, (value) => -value);
        scratch.delete(cx, 2);
        parcels.update(cx, 1, (parcel) => ({ ...parcel, code: 10, state: "sent" }));
        pickups.cancel(cx, 1);
        name.delete(cx);
        news.send(cx, [cx.requireSession()], "tidied");
        return [
          scratch.deleteRange(cx, { gt: 3 }, 10),
          parcels.deleteRange(cx, { eq: 3 }, 10),
          events.delete(cx, "nothing"),
          deliveries.cancel(cx, 5n)?.state ?? null,
          tickets.next(cx),
          [cx.uuid().length, cx.uuidV7().length, cx.logIndex > 0, cx.position, cx.caller ?? null],
        ];
      },
    }),
    label: command({
      args: { shelf: t.string() },
      key: "shelf",
      returns: t.u64(),
      handler(cx, { shelf }) {
        const label = labels.insert(cx, (id) => ({ text: `${shelf} ${id}`, colour: "red" }));
        labels.patch(cx, label, { colour: null });
        return prints.submit(cx, { label });
      },
    }),
    move: command({
      args: Move,
      key: "from",
      returns: t.json(),
      handler(cx, move) {
        moves.send(cx, move);
        return [cx.owns(move.to), cx.place?.partition ?? null];
      },
    }),
    complain: command({
      usersOnly: true,
      allow: () => true,
      handler: (cx) => complaints.send(cx, cx.user.id),
    }),
    leave: command({
      handler(cx) {
        if (cx.session === undefined || !cx.hasSession(cx.session)) throw new Refusal(2, "nobody can leave");
        cx.closeSession(cx.session);
      },
    }),
  },
  queries: {
    parcels: query({
      args: { owner: t.string(), after: t.string().optional() },
      returns: t.page(Parcel),
      allow: (user, { owner }) => user.id === owner,
      handler(cx, { owner, after }) {
        if (parcels.byOwner.find(cx, owner) === undefined) throw new NoParcel({ owner });
        return parcels.byOwner.values(cx, { eq: owner }).page(after, 1);
      },
    }),
    stock: query({
      public: true,
      args: t.string(),
      key: "",
      returns: t.uint(),
      handler: (cx, shelf) => stock.get(cx, shelf) ?? 0,
    }),
    labels: query({
      args: { after: t.string().optional(), until: t.string().optional() },
      returns: t.page(Label),
      handler: (cx, { after, until }) => labels.values(cx).page(after, 2, until),
    }),
    isPrinted: query({ args: t.u64(), returns: t.boolean(), handler: (cx, id) => prints.key(cx, id) === undefined }),
    job: query({ args: t.u64(), returns: deliveries.type.optional(), handler: (cx, id) => deliveries.get(cx, id) }),
    summary: query({
      returns: t.json(),
      handler(cx): Json {
        const bounds: Bounds<number> = { gte: 1, lt: 9 };
        const all: Range<number> = parcels.keys(cx, bounds).descending();
        return [
          [name.get(cx) ?? null, keys.values(cx).first() ?? null, scratch.entries(cx, { lte: 3 }).toArray()],
          [[...all], all.filter((id) => id > 1).take(1), parcels.has(cx, 1), parcels.get(cx, 1)?.code ?? null],
          [parcels.byCode.keys(cx).toArray(), [...parcels.byOwner.entries(cx).map(([id]) => id)]],
          [events.keys(cx, { prefix: "lost" }).toArray(), { ...deliveries.totals(cx) }],
          [deliveries.after(cx, 1n), deliveries.failedAfter(cx)].map((it) => [...it.map((job) => job.id)]),
        ];
      },
    }),
  },
  messages: {
    moved: message({
      from: ["self"],
      args: Move,
      key: "to",
      handler(cx, { to, count }) {
        if (to === "nobody") throw new NoParcel({ owner: to });
        stock.set(cx, to, (stock.get(cx, to) ?? 0) + count);
      },
    }),
    complaint: message({
      from: ["depot"],
      args: t.string(),
      handler: (cx, user, sender) => note(cx, `${user} complains in ${sender.service} ${sender.partition}`),
    }),
  },
  sessionCreated: (cx, _session, capabilities) => note(cx, `came ${capabilities.drive}`),
  sessionExpired: (cx, _session, reason) => note(cx, `left ${reason}`),
  requestAcknowledged: (cx, _session, upTo) => note(cx, `acknowledged ${upTo}`),
  migrateFrom: {
    1(cx, { from, to, argument, cursor }) {
      name.migrate(cx, t.int(), String);
      scratch.renameFrom(cx, "old-scratch");
      ids.renameFrom(cx, "old-ids");
      deleteCollection(cx, "drafts");
      scratch.migrate(cx, t.string(), (text, key) => text.length + key);
      parcels.migrateEach(cx, (parcel, id) => note(cx, `${id} ${parcel.owner} ${from} ${to} ${argument}`));
      return cursor === undefined ? { cursor: "once more" } : undefined;
    },
  },
  migrateDownTo: { 1: (cx) => note(cx, "down") },
});
