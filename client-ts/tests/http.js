// Checks how the generated client for `counter` uses HTTP in Node.js.
//
// connections.rs starts it. The servers are in this file, and answer with exactly the bytes that a check gives them.

const { match, rejects, deepStrictEqual: same } = require("node:assert");
const { execFile } = require("node:child_process");
const { once } = require("node:events");
const { globalAgent } = require("node:https");
const { connect, createServer } = require("node:net");
const { test } = require("node:test");
const { setImmediate: nextTurn } = require("node:timers/promises");
const { promisify } = require("node:util");
const { gzipSync } = require("node:zlib");
const { Counter } = require("./client.js");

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
  return { url: first.split(" ")[1], headers, calls: JSON.parse(String(body) || "[]"), socket };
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

test("calls keep the prefix of their path", async (context) => {
  const server = await serve(context);
  same(await new Counter(server.url).add(1), 1);
  same(await new Counter(`${server.url}/a b/`, { token: "secret\n" }).add("€"), "€");
  const { url, headers } = server.requests[1];
  same(url.split("?")[0], "/a%20b/v1/calls");
  same([`http://${headers.host}`, headers.authorization], [server.url, "Bearer secret"]);
});

test("a response is read one byte at a time", async (context) => {
  const slowly = async (request) => {
    for (const byte of Buffer.from(withLength(OK, results(request)))) {
      request.socket.write(Buffer.of(byte));
      await nextTurn();
    }
  };
  const server = await serve(context, [slowly]);
  same([await new Counter(server.url).add("ä€😀"), server.requests.length], ["ä€😀", 1]);
});

test("a query reads a long body that ends with the connection", async (context) => {
  const answer = "€".repeat(100_000);
  const server = await serve(context, [({ socket }) => socket.end(`${OK}\r\n"${answer}"`)]);
  same([await new Counter(server.url).query(), server.requests.length], [answer, 1]);
});

test("a result is delivered before the rest of its batch", async (context) => {
  const firstLine = (request) => `${results(request).split("\n")[0]}\n`;
  const head = `${OK}transfer-encoding: chunked\r\n\r\n`;
  const server = await serve(context, [(request) => request.socket.write(head + chunk(firstLine(request)))]);
  const counter = new Counter(server.url);
  const [first, second] = [counter.add(1), counter.add(2)];
  same(await first, 1);
  const [request] = server.requests;
  request.socket.write(`${chunk(results(request).slice(firstLine(request).length))}0\r\n\r\n`);
  same([await second, server.requests.length], [2, 1]);
});

test("after a broken response, the command is repeated with its number", async (context) => {
  const broken = [
    "",
    "not HTTP\r\n",
    `${OK}content-length: 100\r\n\r\n{`,
    `${OK}content-length: 1\r\ncontent-length: 2\r\n\r\n`,
    `${OK}transfer-encoding: chunked\r\n\r\n-1\r\n`,
  ];
  const refusal = '{"call":0,"status":400,"body":{"type":"urn:quorate:invalid-payload","applied":"no"}}\n';
  for (const bytes of broken) {
    const server = await serve(context, [
      ({ socket }) => socket.end(bytes),
      ({ socket }) => socket.write(withLength(OK, refusal)),
    ]);
    // The refusal of the repeat says `no`. But the first attempt may have taken effect, so the client says `unknown`.
    await rejects(new Counter(server.url).add(1), { type: "invalid-payload", applied: "unknown" });
    same(server.requests[1].calls, server.requests[0].calls);
  }
});

test("a cancelled call closes its connection", async (context) => {
  const cancel = new AbortController();
  const server = await serve(context, [() => cancel.abort()]);
  await rejects(new Counter(server.url).add(1, { signal: cancel.signal }), { type: "aborted", applied: "unknown" });
  const [{ socket }] = server.requests;
  if (!socket.destroyed) await once(socket, "close");
});

test("a line break in a header is refused, and other unusual text is sent", async (context) => {
  const server = await serve(context);
  const call = new Counter(server.url, { token: "a\r\nother: 1" }).add(1);
  await rejects(call, { type: "invalid-request", applied: "no" });
  await new Counter(server.url, { token: "ä" }).add(1);
  same([server.requests.length, server.requests[0].headers.authorization], [1, "Bearer ä"]);
});

test("a proxy may redirect or compress", async (context) => {
  const redirect = ({ socket }) => socket.write(withLength("HTTP/1.1 307 \r\nlocation: /moved\r\n", ""));
  const compress = (request) => {
    const body = gzipSync(results(request));
    request.socket.write(`${OK}content-encoding: gzip\r\ncontent-length: ${body.length}\r\n\r\n`);
    request.socket.write(body);
  };
  for (const answer of [redirect, compress]) {
    const server = await serve(context, [answer, answer]);
    const counter = new Counter(server.url);
    same([await counter.add(1), await counter.add(2)], [1, 2]);
  }
});

test("calls use the option `fetch`, or else the current global one", async (context) => {
  const server = await serve(context);
  const counter = new Counter(server.url);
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
  same(await new Counter(server.url).add(1), 1);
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

test("with options for TLS, calls use the agent of node:https", async (context) => {
  const server = await serve(context);
  const url = server.url.replace("http", "https");
  // The server has no TLS, so the call can succeed only through this agent.
  context.mock.method(globalAgent, "createConnection", ({ host, port }) => connect({ host, port }));
  same(await new Counter(url, { serverName: "node" }).add(1), 1);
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
  const program = `new (require("./client.js").Counter)("${server.url}").add(7).then(String).then(console.log)`;
  const { stdout } = await promisify(execFile)(process.execPath, ["-e", program], { cwd: __dirname, timeout: 60_000 });
  same([stdout, server.requests.length], ["7\n", 1]);
});
