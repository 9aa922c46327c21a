// Checks that a command of a `QuorateStore` runs as the user who made it, or not at all, and that a live query
// never outlives its user.
//
// connections.rs starts it with the generated client for `counter`. A mock of `fetch` stands in for the cluster.

const { rejects, deepStrictEqual: same } = require("node:assert");
const { test } = require("node:test");
const { Counter, QuorateStore } = require("./client.js");

const REFUSED = { type: "other-user", applied: "no" };

/** Returns a client, its store, and the list of all tokens that are sent. The token `expired` is refused. */
function connect(context, token) {
  const sent = [];
  context.mock.method(globalThis, "fetch", async (_, { headers }) => {
    sent.push(headers.authorization.replace("Bearer ", ""));
    if (sent.at(-1) !== "expired") return new Response('{"call":0,"status":200,"index":"1","body":1}\n');
    return Response.json({ type: "urn:quorate:unauthorized", applied: "no" }, { status: 401 });
  });
  const counter = new Counter("http://127.0.0.1:1", { token });
  return { counter, store: new QuorateStore(counter), sent };
}

test("a closed store that never learned its user sends nothing", async (context) => {
  const { counter, store, sent } = connect(context, async () => "dev:bob");
  const commands = [store.run(counter.add, 1), store.run(() => counter.add(1))];
  store.close();
  commands.push(store.run(counter.add, 1));
  await Promise.all(commands.map((command) => rejects(command, REFUSED)));
  same(sent, []);
});

test("a store that is closed by the sign-in that brings its first token sends nothing", async (context) => {
  const signedIn = Promise.resolve("dev:bob");
  const { counter, store, sent } = connect(context, () => signedIn);
  const command = store.run(counter.add, 1);
  for (let reaction = 0; reaction < 20; reaction++) await signedIn;
  store.close();
  await rejects(command, REFUSED);
  same(sent, []);
});

for (const first of ["dev:ann", null]) {
  test(`the closed store of ${first ?? "a visitor"} sends only as that user`, async (context) => {
    let token = first;
    const { counter, store, sent } = connect(context, async () => token);
    await store.run(counter.add, 1);
    // The next user's token is in use before the program closes the store.
    token = "dev:bob";
    await counter.query();
    store.close();
    await rejects(store.run(counter.add, 1), REFUSED);
    token = first;
    await store.run(counter.add, 1);
    same(sent, [first ?? "visitor", "dev:bob", first ?? "visitor"]);
  });
}

test("a command that has its token outlasts its store", async (context) => {
  const { counter, store, sent } = connect(context, () => "dev:ann");
  const command = store.run(counter.add, 1);
  store.close();
  await command;
  same(sent, ["dev:ann"]);
});

test("a closed store does not replace a refused token with that of the next user", async (context) => {
  const { counter, store, sent } = connect(context, (wasRefused) => (wasRefused ? "dev:bob" : "expired"));
  const command = store.run(counter.add, 1);
  store.close();
  await rejects(command, REFUSED);
  same(sent, ["expired"]);
});

for (const owner of [{ userId: "ann" }, { user: "ann" }]) {
  test(`the first token of ${JSON.stringify(owner)} is the next user's, and the store stays open`, async (context) => {
    const { counter, sent } = connect(context, async () => "dev:bob");
    const store = new QuorateStore(counter, owner);
    await rejects(store.run(counter.add, 1), REFUSED);
    store.close();
    await rejects(store.run(counter.add, 1), REFUSED);
    same(sent, []);
  });

  test(`the store of ${JSON.stringify(owner)} does not follow the next user`, async (context) => {
    let token = "dev:ann";
    const { counter, sent } = connect(context, async () => token);
    const store = new QuorateStore(counter, owner);
    await store.run(counter.add, 1);
    token = "dev:bob";
    await counter.query();
    await rejects(store.run(counter.add, 1), REFUSED);
    same(sent, ["dev:ann", "dev:bob"]);
  });

  test(`a command of ${JSON.stringify(owner)} gets its first token after the store is closed`, async (context) => {
    const { counter, sent } = connect(context, async () => "dev:ann");
    const store = new QuorateStore(counter, owner);
    const command = store.run(counter.add, 1);
    store.close();
    await command;
    same(sent, ["dev:ann"]);
  });
}

test("a store with a user's id never sends as anybody else", async (context) => {
  let token = `header.${btoa('{"sub":"bob","manager":"ann"}')}.signature`;
  const { counter, sent } = connect(context, async () => token);
  const store = new QuorateStore(counter, { userId: "ann" });
  await rejects(store.run(counter.add, 1), REFUSED);
  await rejects(store.run(counter.add, 1), REFUSED);
  await rejects(store.run(() => Promise.resolve().then(() => counter.add(1))), REFUSED);
  token = "dev:ann";
  await store.run(counter.add, 1);
  same(sent, ["dev:ann"]);
});

test("a store with another name for its user needs the name in the token, or an earlier token", async (context) => {
  const bob = `header.${btoa('{"sub":"bob","name":"Bob B."}')}.signature`;
  const { counter, sent } = connect(context, async () => bob);
  for (const user of ["bob", "Bob B.", undefined]) await new QuorateStore(counter, { user }).run(counter.add, 1);
  const store = new QuorateStore(counter, { user: "customer 7" });
  await rejects(store.run(counter.add, 1), REFUSED);
  // The user is known now, also for a command right before the store is closed.
  const command = store.run(counter.add, 1);
  store.close();
  await command;
  same(sent, [bob, bob, bob, bob]);
});

test("a token that needs no waiting is that of the user who makes the command", async (context) => {
  const { counter, sent } = connect(context, () => "dev:bob");
  const store = new QuorateStore(counter, { user: "customer 7" });
  await store.run(counter.add, 1);
  store.close();
  await store.run(counter.add, 1);
  same(sent, ["dev:bob", "dev:bob"]);
});

test("a visitor's command waits for the sign-in that closes its store", async (context) => {
  const { counter, sent } = connect(context, async () => "dev:ann");
  const store = new QuorateStore(counter, { userId: null });
  const command = store.run(counter.add, 1);
  store.close();
  await command;
  await rejects(store.run(counter.add, 1), REFUSED);
  same(sent, ["dev:ann"]);
});

test("a function may let a visitor sign in before its command", async (context) => {
  let token = null;
  const { counter, store, sent } = connect(context, () => token);
  await store.run(async () => {
    token = await Promise.resolve("dev:ann");
    await counter.add(1);
  });
  same(sent, ["dev:ann"]);
});

test("a function that calls after an await keeps its user", async (context) => {
  let token = "dev:ann";
  const { counter, store, sent } = connect(context, () => token);
  const addAfter = (promise) => promise.then(() => counter.add(1));
  await store.run(addAfter, Promise.resolve());

  let confirm;
  const late = store.run(addAfter, new Promise((resolve) => (confirm = resolve)));
  token = "dev:bob";
  store.close();
  await new QuorateStore(counter).run(counter.add, 1);
  confirm();
  await rejects(late, REFUSED);
  await counter.add(1);
  same(sent, ["dev:ann", "dev:bob", "dev:bob"]);
});

/**
 * Returns a client whose user the test sets in `page.token`. Each answer of its live query is the token of the
 * stream, followed by a count. `change` sends one more answer through all streams that were ever opened.
 */
function connectLive(context, token) {
  const page = { token };
  const streams = [];
  let count = 0;
  context.mock.method(globalThis, "fetch", async (url, { headers, signal }) => {
    if (!url.endsWith("/v1/live")) return new Response('{"call":0,"status":200,"index":"1","body":1}\n');
    const sender = headers.authorization.replace("Bearer ", "");
    const start = (controller) => {
      const send = () => {
        const event = `id: ${count + 1}\ndata: {"0":{"answer":"${sender} ${count}"}}\n\n`;
        if (!signal.aborted) controller.enqueue(new TextEncoder().encode(event));
      };
      signal.addEventListener("abort", () => controller.error(signal.reason));
      streams.push(send);
      send();
    };
    return new Response(new ReadableStream({ start }));
  });
  const change = () => {
    count += 1;
    for (const send of streams) send();
  };
  const current = async () => (page.token instanceof Error ? Promise.reject(page.token) : page.token);
  return { page, change, counter: new Counter("http://127.0.0.1:1", { token: current }) };
}

for (const next of ["dev:bob", null]) {
  for (const sign of ["call", "answer"]) {
    test(`a live query ends at the first ${sign} after its user has become ${next}`, async (context) => {
      const { page, change, counter } = connectLive(context, "dev:ann");
      const answers = counter.live();
      same((await answers.next()).value, "dev:ann 0");
      page.token = next;
      if (sign === "call") await counter.add(1);
      else change();
      await rejects(answers.next(), REFUSED);
      same(answers.latest, undefined);
    });
  }
}

test("a live query goes on after a sign-in, and with a renewed token", async (context) => {
  const { page, change, counter } = connectLive(context, null);
  const answers = counter.live();
  same((await answers.next()).value, "visitor 0");
  page.token = "dev:ann";
  change();
  same((await answers.next()).value, "dev:ann 1");
  page.token = "dev:ann?role=admin";
  change();
  same((await answers.next()).value, "dev:ann 2");
  await answers.return();
});

test("a live query delivers nothing while the token function fails", async (context) => {
  const { page, change, counter } = connectLive(context, "dev:ann");
  const answers = counter.live({ timeout: 1 });
  await answers.next();
  page.token = new Error("signed out");
  change();
  await rejects(answers.next(), { type: "no-token" });
  same(answers.latest, "dev:ann 0");
});

/** Listens to the live query of a store. `next` resolves with its next data, or the type of its next error. */
function follow(context, counter, options) {
  const store = new QuorateStore(counter, options);
  const source = store.query(counter.live);
  let resolve;
  const unsubscribe = source.subscribe(() => {
    const { data, error } = source.get();
    if (data ?? error) resolve(data ?? error.type);
  });
  context.after(() => {
    store.close();
    unsubscribe();
  });
  return { source, next: () => new Promise((resolver) => (resolve = resolver)) };
}

test("a store without an id follows the user", async (context) => {
  const { page, change, counter } = connectLive(context, "dev:ann");
  const { next } = follow(context, counter, {});
  same(await next(), "dev:ann 0");
  page.token = "dev:bob";
  change();
  same(await next(), "dev:bob 1");
});

test("a store without an id learns of the next user from a new listener", async (context) => {
  const { page, counter } = connectLive(context, "dev:ann");
  const { source, next } = follow(context, counter, {});
  await next();
  page.token = "dev:bob";
  source.subscribe(() => {})();
  same(await next(), "dev:bob 0");
});

for (const [userId, token] of [
  ["bob", "dev:bob"],
  [null, null],
]) {
  test(`the store of ${userId} shows nothing of the previous user`, async (context) => {
    const { page, counter } = connectLive(context, "dev:ann");
    const { next } = follow(context, counter, { userId });
    same(await next(), "other-user");
    page.token = token;
    const [shown] = await Promise.all([next(), counter.add(1)]);
    same(shown, `${token ?? "visitor"} 0`);
  });
}

test("an empty idempotency key is refused", async (context) => {
  const { counter, sent } = connect(context, "secret");
  for (const key of ["", " "]) await rejects(counter.add(1, { key }), { type: "invalid-request", applied: "no" });
  same(sent, []);
});
