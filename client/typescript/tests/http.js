// Checks how the generated client for `counter` uses HTTP in Node.js.
//
// connections.rs starts it. The servers are in this file, and answer with exactly the bytes that a check gives them.

const { match, rejects, deepStrictEqual: same } = require("node:assert");
const { execFile } = require("node:child_process");
const { subscribe, unsubscribe } = require("node:diagnostics_channel");
const { once } = require("node:events");
const { globalAgent } = require("node:https");
const { connect, createServer } = require("node:net");
const { before, test } = require("node:test");
const { setImmediate: nextTurn } = require("node:timers/promises");
const { promisify } = require("node:util");
const { brotliCompressSync, deflateSync, gzipSync } = require("node:zlib");
const { Counter } = require("./client.js");

const DISPATCHER = Symbol.for("undici.globalDispatcher.1");
// The head of a successful response, without its end. `quorate-sequences` says that the server takes numbered commands.
const OK = "HTTP/1.1 200 OK\r\ncontent-type: application/x-ndjson\r\nquorate-sequences: 1\r\n";
const withLength = (head, body) => `${head}Content-Length: ${Buffer.byteLength(body)}\r\n\r\n${body}`;
const chunk = (body) => `${Buffer.byteLength(body).toString(16)}\r\n${body}\r\n`;

/** Returns the body of a response in which each command gets its own argument. */
function results({ calls }) {
  return calls.map(({ body }, call) => `${JSON.stringify({ call, status: 200, index: "1", body })}\n`).join("");
}

function echo(request) {
  request.socket.write(withLength(OK, results(request)));
}

/** Returns `undefined` while the request is incomplete. */
function parseRequest(bytes, socket) {
  const headEnd = bytes.indexOf("\r\n\r\n");
  if (headEnd < 0) return undefined;
  const [first, ...lines] = bytes.toString("latin1", 0, headEnd).split("\r\n");
  const headers = Object.fromEntries(lines.map((line) => line.replace(/^[^:]+/, (name) => name.toLowerCase()).split(": ")));
  const body = bytes.subarray(headEnd + 4);
  if (body.length < Number(headers["content-length"])) return undefined;
  // Only `fetch` sends this header.
  const isOfFetch = "sec-fetch-mode" in headers;
  return { url: first.split(" ")[1], headers, calls: JSON.parse(String(body) || "[]"), socket, isOfFetch };
}

/** Starts a server for one check. The first requests go to the `answers`, and all further ones to `echo`. */
async function serve(context, answers = []) {
  const requests = [];
  const sockets = [];
  const server = createServer({ noDelay: true }, (socket) => {
    sockets.push(socket);
    let received = Buffer.alloc(0);
    socket.on("error", () => {});
    socket.on("data", (bytes) => {
      received = Buffer.concat([received, bytes]);
      const request = parseRequest(received, socket);
      if (request === undefined) return;
      received = Buffer.alloc(0);
      requests.push(request);
      (answers[requests.length - 1] ?? echo)(request);
    });
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  context.after(() => {
    server.close();
    for (const socket of sockets) socket.destroy();
  });
  return {
    url: `http://127.0.0.1:${server.address().port}`,
    requests,
  };
}

/** Declares a test for each way in which calls can travel. `check` gets a function that creates a client. */
function testEachWay(name, check) {
  test(`${name}, through the dispatcher`, (context) => check(context, (...urls) => new Counter(urls)));
  test(`${name}, through fetch`, (context) => check(context, (...urls) => new Counter(urls, { fetch })));
  test(`${name}, through the agent of node:https`, (context) => {
    // The servers have no TLS, so a call can succeed only through this agent.
    context.mock.method(globalAgent, "createConnection", ({ host, port }) => connect({ host, port }));
    const secure = (url) => url.replace("http", "https");
    return check(context, (...urls) => new Counter(urls.map(secure), { serverName: "node" }));
  });
}

/** Replaces the dispatcher for one check, as `setGlobalDispatcher` of the package undici does. */
function setDispatcher(context, dispatcher) {
  const original = globalThis[DISPATCHER];
  context.after(() => Reflect.set(globalThis, DISPATCHER, original));
  globalThis[DISPATCHER] = dispatcher;
}

// Node.js creates its dispatcher at the first use of `fetch`.
before(() => fetch("data:,"));

test("calls keep the prefix of their path", async (context) => {
  const server = await serve(context);
  same(await new Counter(server.url).add(1), 1n);
  same(await new Counter(`${server.url}/a b/`, { token: "secret\n" }).add("€"), "€");
  const { url, headers } = server.requests[1];
  same(url.split("?")[0], "/a%20b/v1/calls");
  same([`http://${headers.host}`, headers.authorization], [server.url, "Bearer secret"]);
});

testEachWay("a response is read one byte at a time", async (context, clientOf) => {
  const slowly = async (request) => {
    for (const byte of Buffer.from(withLength(OK, results(request)))) {
      request.socket.write(Buffer.of(byte));
      await nextTurn();
    }
  };
  const server = await serve(context, [slowly]);
  same([await clientOf(server.url).add("ä€😀"), server.requests.length], ["ä€😀", 1]);
});

testEachWay("a query reads a long body that ends with the connection", async (context, clientOf) => {
  const answer = "€".repeat(100_000);
  const server = await serve(context, [({ socket }) => socket.end(`${OK}\r\n"${answer}"`)]);
  same([await clientOf(server.url).query(), server.requests.length], [answer, 1]);
});

testEachWay("a result is delivered before the rest of its batch", async (context, clientOf) => {
  const firstLine = (request) => `${results(request).split("\n")[0]}\n`;
  const head = `${OK}transfer-encoding: chunked\r\n\r\n`;
  const server = await serve(context, [(request) => request.socket.write(head + chunk(firstLine(request)))]);
  const counter = clientOf(server.url);
  const [first, second] = [counter.add(1), counter.add(2)];
  same(await first, 1n);
  const [request] = server.requests;
  request.socket.write(`${chunk(results(request).slice(firstLine(request).length))}0\r\n\r\n`);
  same([await second, server.requests.length], [2n, 1]);
});

testEachWay("after a broken response, the command is repeated with its number", async (context, clientOf) => {
  const broken = [
    "",
    "not HTTP\r\n",
    `${OK}content-length: 100\r\n\r\n{`,
    `${OK}content-length: 1\r\ncontent-length: 2\r\n\r\n`,
    `${OK}transfer-encoding: chunked\r\n\r\n-1\r\n`,
    withLength(`${OK}content-encoding: gzip\r\n`, "not gzip"),
  ];
  const refusal = '{"call":0,"status":400,"body":{"type":"urn:quorate:invalid-payload","applied":"no"}}\n';
  for (const bytes of broken) {
    const server = await serve(context, [
      ({ socket }) => socket.end(bytes),
      ({ socket }) => socket.write(withLength(OK, refusal)),
    ]);
    // The refusal of the repeat says `no`. But the first attempt may have taken effect, so the client says `unknown`.
    await rejects(clientOf(server.url).add(1), { type: "invalid-payload", applied: "unknown" });
    same(server.requests[1].calls, server.requests[0].calls);
  }
});

testEachWay("a cancelled call closes its connection", async (context, clientOf) => {
  const cancel = new AbortController();
  const server = await serve(context, [() => cancel.abort()]);
  await rejects(clientOf(server.url).add(1, { signal: cancel.signal }), { type: "aborted", applied: "unknown" });
  const [{ socket }] = server.requests;
  if (!socket.destroyed) await once(socket, "close");
});

testEachWay("an interim response is skipped", async (context, clientOf) => {
  const hint = (request) => request.socket.write(`HTTP/1.1 103 Early Hints\r\n\r\n${withLength(OK, results(request))}`);
  const server = await serve(context, [hint]);
  same([await clientOf(server.url).add(1), server.requests.length], [1n, 1]);
});

testEachWay("a command is repeated if its kept connection turns out to be closed", async (context, clientOf) => {
  const server = await serve(context, [echo, ({ socket }) => socket.resetAndDestroy()]);
  const counter = clientOf(server.url);
  same(await counter.add(1), 1n);
  // The connection becomes free in the next turn of the event loop.
  await nextTurn();
  same(await counter.add(2), 2n);
  const [first, lost, repeat] = server.requests;
  same([lost.socket === first.socket, repeat.calls], [true, lost.calls]);
});

testEachWay("a command whose connection is refused has had no effect", async (context, clientOf) => {
  // This is the client's end of a connection. Its port refuses connections, and no other server can take it.
  const socket = connect(new URL((await serve(context)).url).port, "127.0.0.1");
  await once(socket.on("error", () => {}), "connect");
  const refusal = '{"call":0,"status":400,"body":{"type":"urn:quorate:invalid-payload","applied":"no"}}\n';
  const server = await serve(context, [(request) => request.socket.write(withLength(OK, refusal))]);
  const counter = clientOf(`http://127.0.0.1:${socket.localPort}`, server.url);
  await rejects(counter.add(1), { type: "invalid-payload", applied: "no" });
});

test("a line break in a header is refused, and other unusual text is sent", async (context) => {
  const server = await serve(context);
  const call = new Counter(server.url, { token: "a\r\nother: 1" }).add(1);
  await rejects(call, { type: "invalid-request", applied: "no" });
  await new Counter(server.url, { token: "ä" }).add(1);
  same([server.requests.length, server.requests[0].headers.authorization], [1, "Bearer ä"]);
});

test("after a redirect, calls go through `fetch`", async (context) => {
  const redirect = ({ socket }) => socket.write(withLength("HTTP/1.1 307 \r\nlocation: /moved\r\n", "moved"));
  const server = await serve(context, [redirect, redirect, echo, redirect]);
  const counter = new Counter(server.url);
  same([await counter.add(1), await counter.add(2)], [1n, 2n]);
  const seen = server.requests.map(({ url, isOfFetch }) => `${url.split("?")[0]} ${isOfFetch}`);
  same(seen, ["/v1/calls false", "/v1/calls true", "/moved true", "/v1/calls true", "/moved true"]);
});

test("a proxy may compress", async (context) => {
  const encodings = { gzip: gzipSync, deflate: deflateSync, br: brotliCompressSync, identity: Buffer.from };
  for (const [encoding, compress] of Object.entries(encodings)) {
    const answer = (request) => {
      const body = compress(results(request));
      request.socket.write(`${OK}Content-Encoding: ${encoding}\r\ncontent-length: ${body.length}\r\n\r\n`);
      request.socket.write(body);
    };
    const server = await serve(context, [answer]);
    const text = "€".repeat(20_000);
    same([await new Counter(server.url).add(text), server.requests.length], [text, 1]);
  }
});

test("calls skip the `fetch` of Node.js, but neither its dispatcher nor a tracer", async (context) => {
  const [server, proxy] = [await serve(context), await serve(context)];
  const trace = ({ request }) => request.addHeader("traceparent", "traced");
  subscribe("undici:request:create", trace);
  context.after(() => unsubscribe("undici:request:create", trace));
  const counter = new Counter(server.url);
  await counter.add(1);

  const direct = globalThis[DISPATCHER];
  setDispatcher(context, { dispatch: (request, handler) => direct.dispatch({ ...request, origin: proxy.url }, handler) });
  await counter.add(2);
  const seenBy = ({ requests }) => requests.map(({ calls, headers, isOfFetch }) => [calls[0].body, headers.traceparent, isOfFetch]);
  same([seenBy(server), seenBy(proxy)], [[[1, "traced", false]], [[2, "traced", false]]]);
});

test("a call that is cancelled before it has a connection is never sent", async (context) => {
  const server = await serve(context);
  const cancel = new AbortController();
  const abort = () => cancel.abort();
  subscribe("undici:request:create", abort);
  context.after(() => unsubscribe("undici:request:create", abort));
  const counter = new Counter(server.url);
  await rejects(counter.add(1, { signal: cancel.signal }), { type: "aborted" });
  await counter.add(2);
  same(server.requests.map(({ calls }) => calls[0].body), [2]);
});

test("calls use the option `fetch`, or else the current global one", async (context) => {
  const server = await serve(context);
  const counter = new Counter(server.url);
  await counter.add(1);
  const own = context.mock.fn(fetch);
  const { mock } = context.mock.method(globalThis, "fetch");
  await counter.add(1);
  same([mock.callCount(), own.mock.callCount()], [1, 0]);
  await new Counter(server.url, { fetch: own }).add(1);
  same([mock.callCount(), own.mock.callCount()], [1, 1]);

  const withBoth = new Counter(server.url.replace("http", "https"), { fetch: own, serverName: "node" });
  await rejects(withBoth.add(1), { type: "tls", applied: "no", message: /option `fetch`/ });
});

test("a clock that starts at 0 gets a sequence", async (context) => {
  const server = await serve(context);
  context.mock.method(Date, "now", () => 0);
  same(await new Counter(server.url).add(1), 1n);
  match(server.requests[0].url, /sequence=[0-9a-f]{32}&/);
});

test("a platform without `crypto` is named", async (context) => {
  context.mock.getter(globalThis, "crypto", () => undefined);
  const counter = new Counter((await serve(context)).url);
  const error = { type: "unsupported-platform", applied: "no", message: /`crypto`/ };
  await rejects(counter.add(1), error);
  await rejects(counter.query(), error);
});

test("a `fetch` that cannot stream is named", async (context) => {
  const endless = ({ socket }) => socket.write(`${OK}\r\n`);
  const server = await serve(context, Array(20).fill(endless));
  const refusesStreams = (counter) => {
    const error = { type: "unsupported-platform", message: /cannot stream/ };
    return Promise.all([rejects(counter.live().next(), error), rejects(counter.session().requests().next(), error)]);
  };
  const realFetch = fetch;
  // The package node-fetch has a different kind of body.
  const otherBody = async (...args) => Object.defineProperty(await realFetch(...args), "body", { value: {} });
  await refusesStreams(new Counter(server.url, { fetch: otherBody }));
  // The `fetch` of React Native waits for the end of the response.
  context.mock.method(globalThis, "fetch", async (...args) => (await realFetch(...args)).text());
  const { Response } = globalThis;
  context.after(() => Object.assign(globalThis, { Response }));
  globalThis.Response = class {};
  await refusesStreams(new Counter(server.url));
});

test("callers whose results arrive together send their next calls together", async (context) => {
  const server = await serve(context);
  const counter = new Counter(server.url);
  const callTwice = async (_, caller) => {
    await counter.add(1);
    // Each caller takes a different number of microtasks until its next call.
    for (let step = 0; step < caller; step++) await undefined;
    await counter.add(1);
  };
  await Promise.all(Array.from({ length: 16 }, callTwice));
  const sizes = server.requests.map(({ calls }) => calls.length);
  same(sizes, [16, 16]);
});

test("a program ends although its connection is open", async (context) => {
  const server = await serve(context);
  // The first call of a process goes through `fetch`, and the second one through its dispatcher.
  const program = `const counter = new (require("./client.js").Counter)("${server.url}");
    counter.add(7).then((sum) => counter.add(sum)).then(String).then(console.log)`;
  const { stdout } = await promisify(execFile)(process.execPath, ["-e", program], { cwd: __dirname, timeout: 60_000 });
  same([stdout, server.requests.map(({ isOfFetch }) => isOfFetch)], ["7\n", [true, false]]);
});
