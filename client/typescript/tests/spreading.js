// Checks how the generated client for `kv` spreads its queries over the nodes.
//
// connections.rs starts it. The clock is a mock, and the option `fetch` stands in for the nodes.

const { ok, rejects, deepStrictEqual: same } = require("node:assert");
const { test } = require("node:test");
const { setImmediate: nextTurn } = require("node:timers/promises");
const { Kv } = require("./client.js");

const CALLERS = 24;
const problem = (type, more) => ({ type: `urn:quorate:${type}`, applied: "no", ...more });
const until = (time) => new Promise((resolve) => setTimeout(resolve, time - Date.now()));

/** Runs one call at a time, and answers each with its key. Times are in milliseconds. */
class MockNode {
  cost = 4;
  roundTrip = 1;
  /** Replaces the response, if it is set. */
  fault;
  queries = 0;
  commands = 0;
  requests = 0;
  busyUntil = 0;

  constructor(settings) {
    Object.assign(this, settings);
  }

  async run({ path, body }) {
    this.busyUntil = Math.max(this.busyUntil, Date.now()) + this.cost;
    await until(this.busyUntil + this.roundTrip);
    if (body.key === "refused") return { status: 422, body: problem("application-error", { code: 1 }) };
    return { status: 200, index: "1", body: path.startsWith("/v1/query") ? { value: body.key } : "done" };
  }

  async respond(path, request) {
    const isBatch = path === "/v1/calls";
    const calls = isBatch ? JSON.parse(request.body) : [{ path, body: JSON.parse(request.body) }];
    this.requests += 1;
    for (const call of calls) this[call.path.startsWith("/v1/query") ? "queries" : "commands"] += 1;
    if (this.fault) return this.fault(request);
    if (!isBatch) {
      const { status, body } = await this.run(calls[0]);
      return Response.json(body, { status });
    }
    const start = async (stream) => {
      const send = (line) => stream.enqueue(new TextEncoder().encode(`${JSON.stringify(line)}\n`));
      await Promise.all(calls.map(async (entry, call) => send({ call, ...(await this.run(entry)) })));
      stream.close();
    };
    return new Response(new ReadableStream({ start }), { headers: { "content-type": "application/x-ndjson" } });
  }
}

/** A client of mock nodes, one for each element of `settings`. */
class MockCluster {
  /** The response time of each query. */
  times = [];

  constructor(context, settings) {
    context.mock.timers.enable({ apis: ["setTimeout", "Date"], now: 3_600_000 });
    this.clock = context.mock.timers;
    this.nodes = settings.map((own) => new MockNode(own));
    const fetch = (url, request) => {
      const { port, pathname } = new URL(url);
      return this.nodes[port - 1].respond(pathname, request);
    };
    this.kv = new Kv(this.nodes.map((_, index) => `http://127.0.0.1:${index + 1}`), { fetch });
  }

  count(field) {
    return this.nodes.map((node) => node[field]);
  }

  /** Moves the clock until `work` has ended. */
  async finish(work) {
    let hasEnded = false;
    const end = () => {
      hasEnded = true;
    };
    work.then(end, end);
    while (!hasEnded) {
      for (let turn = 0; turn < 3; turn++) await nextTurn();
      this.clock.tick(1);
    }
    return work;
  }

  async query(key, options) {
    const began = Date.now();
    same(await this.kv.query.get({ key }, options), key);
    this.times.push(Date.now() - began);
  }

  /** Lets each caller repeat `step` for `duration` milliseconds. */
  load(callers, duration, step = (key) => this.query(key)) {
    const end = Date.now() + duration;
    const repeat = async (_, caller) => {
      while (Date.now() < end) await step(`key ${caller}`);
    };
    return this.finish(Promise.all(Array.from({ length: callers }, repeat)));
  }

  burst(count) {
    return this.finish(Promise.all(Array.from({ length: count }, (_, index) => this.query(`key ${index}`))));
  }
}

const silence = ({ signal }) => new Promise((_, reject) => signal.addEventListener("abort", () => reject(signal.reason)));
const FAULTS = {
  "is dead": () => Promise.reject(new TypeError("fetch failed")),
  "is silent": silence,
  "lags": () => Response.json(problem("unavailable"), { status: 503 }),
  "refuses the token": () => Response.json(problem("unauthenticated"), { status: 401 }),
  "is in a different partition": () => Response.json(problem("wrong-place"), { status: 412 }),
  "is a web server": () => new Response("not found", { status: 404 }),
};

test("three nodes answer almost three times as many queries", async (context) => {
  const cluster = new MockCluster(context, [{}, {}, {}]);
  await cluster.load(CALLERS, 2_000);
  // A node can answer 500 queries in this time.
  ok(Math.min(...cluster.count("queries")) > 400, `${cluster.count("queries")}`);
});

test("bursts are divided", async (context) => {
  const cluster = new MockCluster(context, [{}, {}, {}]);
  for (let round = 0; round < 5; round++) await cluster.burst(60);
  // A single node needs 240 ms.
  ok(cluster.times.at(-1) < 120, `${cluster.times.at(-1)}`);
});

test("lone queries and commands stay at the first node", async (context) => {
  const cluster = new MockCluster(context, [{}, {}, {}]);
  await cluster.load(CALLERS, 500);
  const [, ...before] = cluster.count("requests");
  await cluster.load(1, 100);
  await cluster.load(CALLERS, 200, (key) => cluster.kv.set({ key, value: "1" }));
  same(cluster.count("requests").slice(1), before);
});

for (const [name, node] of Object.entries({ cheap: { cost: 0.1 }, distant: { cost: 0.5, roundTrip: 80 } })) {
  test(`${name} queries that do not queue stay together`, async (context) => {
    const cluster = new MockCluster(context, [node, node, node]);
    await cluster.load(1, 100);
    await cluster.load(CALLERS, 500);
    same(cluster.count("queries").slice(1), [0, 0]);
  });
}

for (const [name, fault] of Object.entries(FAULTS)) {
  test(`a node that ${name} gets one query, which the first node then answers`, async (context) => {
    const cluster = new MockCluster(context, [{}, { fault }, {}]);
    await cluster.load(CALLERS, 1_000);
    await cluster.finish(cluster.kv.set({ key: "a", value: "1" }));
    same([cluster.nodes[1].queries, cluster.count("commands")], [1, [1, 0, 0]]);
    ok(Math.max(...cluster.times) < 700, `${Math.max(...cluster.times)}`);
  });
}

test("a far slower node gets only trials", async (context) => {
  const cluster = new MockCluster(context, [{}, { roundTrip: 200 }]);
  await cluster.load(CALLERS, 2_000);
  same(cluster.nodes[1].queries, 1);
});

test("a node that becomes silent delays only its share, and is used again when it recovers", async (context) => {
  const cluster = new MockCluster(context, [{}, {}, {}]);
  const [, node] = cluster.nodes;
  await cluster.load(CALLERS, 500);
  Object.assign(node, { fault: silence, queries: 0 });
  await cluster.load(CALLERS, 1_000, (key) => cluster.query(key, { timeout: 300 }));
  ok(node.queries > 0 && node.queries <= CALLERS / 2, `${node.queries}`);

  Object.assign(node, { fault: undefined, queries: 0 });
  cluster.clock.tick(10_000);
  await cluster.load(CALLERS, 1_000);
  ok(node.queries > 100, `${node.queries}`);
});

test("a silent node is avoided even if its queries are cancelled early", async (context) => {
  const cluster = new MockCluster(context, [{}, { fault: silence }]);
  let cancelled = 0;
  await cluster.load(CALLERS, 1_000, async (key) => {
    const cancel = new AbortController();
    setTimeout(() => cancel.abort(), 200);
    await cluster.query(key, { signal: cancel.signal }).catch(() => cancelled++);
  });
  same([cluster.nodes[1].queries, cancelled], [1, 1]);
});

test("a refusal by the module counts as an answer", async (context) => {
  const cluster = new MockCluster(context, [{}, {}]);
  let calls = 0;
  await cluster.load(CALLERS, 1_000, () => {
    calls += 1;
    return rejects(cluster.kv.query.get({ key: "refused" }), { type: "application-error" });
  });
  const [first, second] = cluster.count("queries");
  same([first + second, second > calls / 3], [calls, true]);
});

test("queries go on at the other nodes when the first one dies", async (context) => {
  const cluster = new MockCluster(context, [{}, {}, {}]);
  await cluster.load(CALLERS, 500);
  for (const node of cluster.nodes) node.queries = 0;
  cluster.nodes[0].fault = FAULTS["is dead"];
  await cluster.load(CALLERS, 1_000);
  const [dead, ...others] = cluster.count("queries");
  ok(dead <= CALLERS && Math.min(...others) > 200, `${cluster.count("queries")}`);
});
