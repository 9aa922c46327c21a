// Checks that each entry point of the generated client for `kv` refuses wrong options, before it sends anything.
//
// connections.rs starts it.

const { deepStrictEqual: same, rejects, throws } = require("node:assert");
const { test } = require("node:test");
const { Kv, QuorateStore } = require("./client.js");

const NODE = "http://127.0.0.1:1";
const typeError = (message) => ({ name: "TypeError", message });

/** Returns a client whose commands succeed, and the bodies of its requests. */
function connect() {
  const bodies = [];
  const fetch = async (_, { body }) => {
    bodies.push(JSON.parse(body));
    const lines = JSON.parse(body).map((_, call) => `{"call":${call},"status":200,"index":"1","body":"done"}\n`);
    return new Response(lines.join(""), { headers: { "quorate-sequences": "1" } });
  };
  return { kv: new Kv(NODE, { fetch }), bodies };
}

const WRONG_FOR_A_CALL = [
  [{ key: 7 }, "the option `key` must be a string, not number"],
  [{ key: 0 }, /`key`/],
  [{ key: null }, /`key` must be a string, not null/],
  [{ timeout: "5000" }, /`timeout` must be a number, not string/],
  [{ timeout: Number.NaN }, /`timeout` must be a number, not NaN/],
  [{ signal: new AbortController() }, /`signal` must be an AbortSignal, not AbortController/],
  [{ ordered: "false" }, /`ordered`/],
  [{ onIndex: 1 }, /`onIndex`/],
  [{ idempotencyKey: "a" }, "unknown option `idempotencyKey`; the options here are key, timeout, signal, ordered, onIndex"],
  [{ constructor: "a" }, /unknown option/],
  ["order-7", "the options must be a plain object, not string"],
  [AbortSignal.abort(), /not AbortSignal/],
  [new Map([["key", "a"]]), /not Map/],
  [null, /not null/],
];

test("a wrong option fails its own call, and no other", async () => {
  const { kv, bodies } = connect();
  const store = new QuorateStore(kv);
  const entry = { key: "a", value: "1" };
  const refusals = WRONG_FOR_A_CALL.flatMap(([options, message]) =>
    [kv.set(entry, options), kv.query.get({ key: "a" }, options), store.run(kv.set, entry, options)].map((call) =>
      rejects(call, typeError(message)),
    ),
  );
  await Promise.all([...refusals, kv.set(entry, { key: undefined, other: undefined, timeout: Infinity })]);
  same(bodies.flat().length, 1);
});

test("live queries, streams, sessions, workers and stores check their options", async () => {
  const { kv, bodies } = connect();
  const watch = { watch: { key: "a" } };
  for (const [begin, message] of [
    [() => kv.live.get({ key: "a" }, { onConnection: true }), /`onConnection` must be a function/],
    [() => kv.live.get({ key: "a" }, { onerror() {} }), /unknown option `onerror`/],
    [() => kv.stream(watch, { onSkipped: "ignore" }), /`onSkipped`/],
    [() => kv.requests(undefined, { signal: {} }), /`signal`/],
    [() => kv.session("resize=v1"), /the capabilities must be a plain object/],
    [() => kv.session({ resize: undefined }), /the capability `resize` must be a string/],
    [() => new QuorateStore(kv, { userId: 7 }), /`userId` must be a string or null/],
    [() => new QuorateStore({ userId: "ann" }), /must be a generated client/],
  ]) {
    throws(begin, typeError(message));
  }
  // The module has no jobs, so call the method behind each generated worker.
  await rejects(kv.$work("mails", false, { concurrency: 2 }), typeError(/the handler must be a function/));
  await rejects(kv.$work("mails", false, () => {}, { timeLimit: "5" }), typeError(/`timeLimit`/));
  same(bodies, []);
});

test("a client checks its addresses and options, and shows no secret", () => {
  for (const [parts, message] of [
    [[undefined], "the address of a node must be a string, not undefined"],
    [[new URL(NODE)], /must be a string, not URL/],
    [[[NODE, undefined]], /the address of a node/],
    [[{ partitions: [NODE, undefined] }], /the address of a node/],
    [[{ partitions: [NODE], token: "secret" }], /unknown option `token`/],
    [[NODE, NODE], /the options must be a plain object/],
    [[NODE, { token: Buffer.from("secret") }], "the option `token` must be a string or a function, not Uint8Array"],
    [[NODE, { token: Promise.resolve("secret") }], /not Promise/],
    [[NODE, { token: null }], /not null/],
    [[NODE, { ca: true }], /`ca`/],
    [[NODE, { timeout: 5_000 }], /unknown option `timeout`/],
  ]) {
    throws(() => new Kv(...parts), typeError(message));
  }
});
