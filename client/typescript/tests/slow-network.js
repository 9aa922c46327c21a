// Checks that the generated client for `kv` waits for as long as bytes arrive, and no longer.
//
// connections.rs starts it. The clock is a mock, and the option `fetch` stands in for the network.

const { deepStrictEqual: same, rejects } = require("node:assert");
const { test } = require("node:test");
const { setImmediate: nextTurn } = require("node:timers/promises");
const { Kv } = require("./client.js");

/** Shorter than the two seconds after which a client tries the next node. */
const GAP = 1_500;
const VALUE = "v".repeat(40);
const HOUR = 3_600_000;

/** Returns a client. Its first request gets `status` after one `GAP`, and then one of the `parts` after each. */
function slowNetwork(context, status, parts) {
  context.mock.timers.enable({ apis: ["setTimeout", "Date"], now: HOUR });
  const gap = () => new Promise((resolve) => setTimeout(resolve, GAP));
  const signals = [];
  const fetch = async (_, { signal }) => {
    signals.push(signal);
    if (signals.length > 1) return new Promise(() => {});
    await gap();
    const body = new ReadableStream({
      async start(stream) {
        signal.addEventListener("abort", () => stream.error(signal.reason));
        for (const part of parts) {
          await gap();
          if (signal.aborted) return;
          stream.enqueue(new TextEncoder().encode(part));
        }
        stream.close();
      },
    });
    return new Response(body, { status });
  };
  /** Moves the clock until the last part has arrived. */
  async function transfer() {
    for (let time = 0; time < (parts.length + 2) * GAP; time += GAP / 3) {
      await nextTurn();
      context.mock.timers.tick(GAP / 3);
    }
  }
  return { kv: new Kv(["http://127.0.0.1:1", "http://127.0.0.1:2"], { fetch }), signals, transfer };
}

/** Checks the outcome of `begin`, whose response arrives character by character. */
function testSlowResponse(name, status, text, begin) {
  test(`${name} that keeps arriving is not requested again`, async (context) => {
    const { kv, signals, transfer } = slowNetwork(context, status, [...text]);
    let requests;
    const checked = begin(kv).then(() => {
      requests = signals.length;
    });
    await transfer();
    same(requests, 1);
    await checked;
  });
}

const REFUSAL = '{"type":"urn:quorate:forbidden","applied":"no"}';

async function firstAnswer(kv) {
  for await (const value of kv.live.get({ key: "a" })) return value;
}

testSlowResponse("an answer", 200, `{"value":"${VALUE}"}`, async (kv) => {
  same(await kv.query.get({ key: "a" }, { timeout: HOUR }), VALUE);
});
testSlowResponse("a batch", 200, '{"call":0,"status":200,"index":"1","body":"done"}\n', (kv) =>
  kv.set({ key: "a", value: "1" }, { timeout: HOUR }),
);
testSlowResponse("the refusal of a batch", 401, REFUSAL, (kv) =>
  rejects(kv.set({ key: "a", value: "1" }, { timeout: HOUR }), { type: "forbidden" }),
);
testSlowResponse("a first live answer", 200, `id: 1\ndata: {"0":{"answer":{"value":"${VALUE}"}}}\n\n`, async (kv) => {
  same(await firstAnswer(kv), VALUE);
});
testSlowResponse("the refusal of a live query", 403, REFUSAL, (kv) => rejects(firstAnswer(kv), { type: "forbidden" }));
testSlowResponse("the refusal of a stream", 403, REFUSAL, (kv) =>
  rejects(kv.requests(undefined, { timeout: HOUR }).next(), { type: "forbidden" }),
);

test("a live query leaves a node that sends only comments", async (context) => {
  const { kv, signals, transfer } = slowNetwork(context, 200, Array(20).fill([":", "\n\n"]).flat());
  const answers = kv.live.get({ key: "a" }, { onConnection() {} });
  const waiting = answers.next();
  let abortedAfter;
  const began = Date.now();
  const transferred = transfer();
  while (signals.length === 0) await nextTurn();
  signals[0].addEventListener("abort", () => {
    abortedAfter = Date.now() - began;
  });
  await transferred;
  same(abortedAfter < 20_000, true);
  await Promise.all([answers.return(), waiting]);
});

test("the timeout of a call ends a response that keeps arriving", async (context) => {
  const { kv, transfer } = slowNetwork(context, 200, [...`{"value":"${VALUE}"}`]);
  await Promise.all([rejects(kv.query.get({ key: "a" }), { type: "timeout" }), transfer()]);
});
