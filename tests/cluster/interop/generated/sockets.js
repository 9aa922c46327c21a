// Checks how the generated client for `counter` uses sockets in Node.js, and when it leaves a request to `fetch`.
//
// connections.rs starts it. The servers are in this file, and answer with exactly the bytes that a check gives them.

const { rejects, deepStrictEqual: same } = require("node:assert");
const { execFile } = require("node:child_process");
const diagnostics = require("node:diagnostics_channel");
const { once } = require("node:events");
const { createServer } = require("node:net");
const { networkInterfaces } = require("node:os");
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

/** Returns `undefined` while the request is incomplete. Its `way` says how the client sent it: `fetch` or `socket`. */
function parseRequest(bytes, socket) {
  const headEnd = bytes.indexOf("\r\n\r\n");
  if (headEnd < 0) return undefined;
  const [first, ...lines] = bytes.toString("latin1", 0, headEnd).split("\r\n");
  const headers = Object.fromEntries(lines.map((line) => line.split(": ")));
  const body = bytes.subarray(headEnd + 4);
  if (body.length < Number(headers["content-length"])) return undefined;
  // Only `fetch` sends this header.
  const way = headers["sec-fetch-mode"] ? "fetch" : "socket";
  return { url: first.split(" ")[1], headers, calls: JSON.parse(String(body) || "[]"), socket, way };
}

/** Starts a server for one check. The first requests go to the `answers`, and all further ones to `echo`. */
async function serve(context, answers = [], host = "127.0.0.1") {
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
  await once(server.listen(0, host), "listening");
  context.after(() => {
    server.close();
    for (const socket of sockets) socket.destroy();
  });
  return {
    url: `http://${host.includes(":") ? `[${host}]` : host}:${server.address().port}`,
    requests,
    ways: () => requests.map(({ way }) => way),
    connections: () => new Set(requests.map(({ socket }) => socket)).size,
  };
}

test("calls of several clients share a connection, and keep the prefix of their path", async (context) => {
  const server = await serve(context);
  same(await new Counter(server.url).add(1), 1);
  same(await new Counter(`${server.url}/a b/`, { token: "secret\n" }).add("€"), "€");
  same([server.ways(), server.connections()], [["socket", "socket"], 1]);
  const { url, headers } = server.requests[1];
  same(url.split("?")[0], "/a%20b/v1/calls");
  same([`http://${headers.host}`, headers.authorization], [server.url, "Bearer secret"]);
});

const hasIpv6 = Object.values(networkInterfaces()).some((all) => all.some(({ address }) => address === "::1"));
test("a URL can have an address of IPv6", { skip: !hasIpv6 }, async (context) => {
  const server = await serve(context, [], "::1");
  same([await new Counter(server.url).add(1), server.ways()], [1, ["socket"]]);
});

test("each form of a response is read, also one byte at a time", async (context) => {
  const chunked = `${OK}Transfer-Encoding: Chunked\r\n\r\n`;
  // A body with a length, one after an interim response, one in chunks, and one that ends with the connection.
  const forms = [
    (body) => withLength(OK, body),
    (body) => `HTTP/1.1 103 Early Hints\r\ncontent-length: 1\r\n\r\n${withLength(OK, body)}`,
    (body) => `${chunked}${chunk(body.slice(0, 11))}${chunk(body.slice(11))}0;a=b\r\ntrailer: 1\r\n\r\n`,
    (body) => `${OK.replace("1.1", "1.0")}\r\n${body}`,
  ];
  for (const form of forms) {
    const atOnce = (request) => request.socket.end(form(results(request)));
    const slowly = async (request) => {
      for (const byte of Buffer.from(form(results(request)))) {
        request.socket.write(Buffer.of(byte));
        await nextTurn();
      }
      request.socket.end();
    };
    for (const answer of [atOnce, slowly]) {
      const server = await serve(context, [answer]);
      same([await new Counter(server.url).add("ä€😀"), server.ways()], ["ä€😀", ["socket"]]);
    }
  }
});

test("a query reads a long body that ends with the connection", async (context) => {
  const answer = "€".repeat(100_000);
  const server = await serve(context, [({ socket }) => socket.end(`${OK}\r\n"${answer}"`)]);
  same([await new Counter(server.url).query(), server.ways()], [answer, ["socket"]]);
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
  same([await second, server.ways()], [2, ["socket"]]);
});

test("a connection is not used again after `close`, surplus bytes, or its end", async (context) => {
  const server = await serve(context, [
    (request) => request.socket.write(withLength(`${OK}Connection: Close\r\n`, results(request))),
    (request) => request.socket.write(withLength(OK, results(request)).repeat(2)),
  ]);
  const counter = new Counter(server.url);
  for (const amount of [1, 2, 3]) same(await counter.add(amount), amount);
  // The first two responses have each spoiled their connection. The third was normal, so the server ends that one.
  await once(server.requests[2].socket.end(), "close");
  same(await counter.add(4), 4);
  same([server.requests.length, server.connections()], [4, 4]);
});

test("a connection that was idle for long is not used again", async (context) => {
  const server = await serve(context);
  const counter = new Counter(server.url);
  await counter.add(1);
  // The client reuses a connection only within four seconds.
  const later = Date.now() + 5000;
  context.mock.method(Date, "now", () => later);
  await counter.add(2);
  same(server.connections(), 2);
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

test("a line break in a header is refused, and other unusual text is left to fetch", async (context) => {
  const server = await serve(context);
  const call = new Counter(server.url, { token: "a\r\nother: 1" }).add(1);
  await rejects(call, { type: "invalid-request", applied: "no" });
  await new Counter(server.url, { token: "ä" }).add(1);
  same([server.ways(), server.requests[0].headers.authorization], [["fetch"], "Bearer ä"]);
});

test("a URL that redirects or compresses is left to fetch", async (context) => {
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
    // Only the first request has used a socket. The second one repeats its calls through `fetch`.
    same(server.ways().lastIndexOf("socket"), 0);
    same(server.requests[1].calls, server.requests[0].calls);
  }
});

test("a program's own fetch, dispatcher or tracer sees the calls", async (context) => {
  const server = await serve(context);
  const counter = new Counter(server.url);
  await counter.add(1);

  const { mock } = context.mock.method(globalThis, "fetch");
  await counter.add(1);
  same(mock.callCount(), 1);
  mock.restore();

  const trace = () => {};
  diagnostics.subscribe("undici:request:create", trace);
  await counter.add(1);
  diagnostics.unsubscribe("undici:request:create", trace);

  // undici, the library behind `fetch`, keeps its dispatcher under one of these symbols. Replace it with an agent
  // that has other options, and then with a plain object.
  const keys = [2, 1].map((version) => Symbol.for(`undici.globalDispatcher.${version}`));
  const key = keys.find((candidate) => candidate in globalThis);
  const agent = globalThis[key];
  for (const own of [new agent.constructor({ connections: 1 }), { dispatch: agent.dispatch.bind(agent) }]) {
    globalThis[key] = own;
    await counter.add(1);
  }
  globalThis[key] = agent;

  await counter.add(1);
  // Only the first and the last call, for which nothing was replaced or traced, use a socket.
  same(server.ways(), ["socket", "fetch", "fetch", "fetch", "fetch", "socket"]);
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
  same([stdout, server.ways()], ["7\n", ["socket"]]);
});
