// A mock of a node with the module kv, and the checks of the TypeScript client's sessions against it.
// The arguments are the command that runs the same checks for Python.
//
// The first part of a path chooses how the node answers `/v1/deadline`. Its streams always stay open.

const { rejects, deepStrictEqual: same } = require("node:assert");
const { spawn } = require("node:child_process");
const { once } = require("node:events");
const { createServer } = require("node:http");
const { mock } = require("node:test");
const { Kv } = require("./client.js");

const HOUR = 3_600_000;
const change = (key) => `data: {"value":{"key":"${key}","value":"1"}}`;
const UNKNOWN = ['data: "drain"', 'data: {"move":18446744073709551615}', "event: error\ndata: no JSON"];
const EVENTS = [change("a"), change("b"), ...UNKNOWN, change("c")];
const JOB = 'data: {"quorate.jobs.mails":{"id":1,"key":"k","attempt":1,"lease-seconds":600,"payload":null}}';

let sessions = 0;
const askedSessions = new Set();
const server = createServer(({ url, headers }, response) => {
  const [, mode, , route] = url.split(/[/?]/);
  const session = headers["quorate-session"] ?? `${++sessions}:secret`;
  const lasts = (milliseconds) => response.end(JSON.stringify({ milliseconds }));
  const refuse = (type) => response.writeHead(404).end(`{"type":"urn:quorate:${type}","applied":"no"}`);
  if (route === "stream") {
    // Acknowledgements get lost, as at a change of the leader. So only this header counts.
    const handled = Number(headers["last-event-id"]?.split(".")[2] ?? 0);
    const withId = (event, index) => `id: ${session.replace(":", ".")}.${index + 1}\n${event}\n\n`;
    response.writeHead(200, { "quorate-session": session });
    response.write((mode === "jobs" ? [JOB] : EVENTS).map(withId).slice(handled).join(""));
  } else if (route === "calls") response.end('{"call":0,"status":200,"index":"1","body":null}\n');
  else if (route !== "deadline") response.end("null");
  else if (mode === "no-path") refuse("not-found");
  else if (mode === "buffering") setTimeout(lasts, 200, 200);
  else if (mode !== "cut-off") lasts(HOUR);
  else if (!askedSessions.has(session)) {
    askedSessions.add(session);
    lasts(300);
  }
});

/** Tells if the deadline has passed after the machine was suspended for this time. */
function hasPassedAfter(deadline, milliseconds) {
  const later = Date.now() + milliseconds;
  mock.method(Date, "now", () => later);
  const hasPassed = deadline.hasPassed();
  mock.restoreAll();
  return hasPassed;
}

async function checkRequests(url) {
  const session = new Kv(`${url}/sound`).session();
  const seen = [];
  const failAt = async (key) => {
    for await (const { value } of session.requests(undefined, { onSkipped: ({ type }) => seen.push(type) })) {
      seen.push(value.key);
      if (value.key === key) throw new RangeError();
    }
  };
  await rejects(failAt("b"), RangeError);
  await rejects(failAt("c"), RangeError);
  await session.closeSession();
  await rejects(failAt("a"), RangeError);
  same(seen, ["a", "b", "b", "other-module", "other-module", "no-json", "c", "a"]);

  // Without `onSkipped`, a request without JSON ends one loop. The next loop continues after it.
  const plain = new Kv(`${url}/sound`).session();
  await rejects(async () => {
    for await (const { value } of plain.requests()) same(value.key < "c", true);
  }, { type: "no-json" });
  same((await plain.requests().next()).value.value.key, "c");
}

async function checkDeadlines(url) {
  const deadlineAt = async (mode, session = new Kv(`${url}/${mode}`).session()) => {
    await session.requests().next();
    return session.sessionDeadline();
  };
  await rejects(deadlineAt("no-path"), { type: "not-found" });
  same((await deadlineAt("buffering")).hasPassed(), true);
  const { signal } = await deadlineAt("cut-off");
  if (!signal.aborted) await once(signal, "abort");

  const session = new Kv(`${url}/sound`).session();
  await rejects(session.sessionDeadline(), { type: "no-session" });
  const first = await deadlineAt("sound", session);
  same([hasPassedAfter(first, HOUR / 2), hasPassedAfter(first, HOUR), first.hasPassed()], [false, true, true]);
  const second = await session.sessionDeadline();
  same(second.hasPassed(), false);
  await session.closeSession();
  same(second.signal.aborted, true);

  // The job's lease ends before the session.
  const stop = new AbortController();
  const passed = [];
  const handler = async (_, job) => {
    stop.abort();
    const deadline = await job.deadline();
    passed.push(deadline.hasPassed(), hasPassedAfter(deadline, 600_000));
  };
  await new Kv(`${url}/jobs`).$work("mails", false, handler, { signal: stop.signal });
  same(passed, [false, true]);
}

setTimeout(() => process.exit(2), 240_000);
server.listen(0, "127.0.0.1", async () => {
  const url = `http://127.0.0.1:${server.address().port}`;
  await checkRequests(url);
  await checkDeadlines(url);
  const [python, ...parts] = process.argv.slice(2);
  const [code] = await once(spawn(python, [...parts, url], { stdio: "inherit", timeout: 120_000 }), "exit");
  process.exit(code ?? 1);
});
