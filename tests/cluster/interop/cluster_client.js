// Tests clients of protocol version 1 against a cluster with the module kv. cluster.rs starts it.
// Arguments: a scenario (`drops` or `leaders`), the file with messages that zio-raft has encoded,
// and each member as name=endpoint=proxy. The proxy is a second port of the node, which forwards
// connections to the leader.
// The script prints requests to the Rust test, such as `kill-leader`, and reads the answers from
// standard input.
//
// `ZioClient` imitates the clients of the library zio-raft. With `stays`, it keeps its endpoint
// instead of following the leader. It counts the module's notifications in `received`, and lists
// the reason and the named leader of each `SessionClosed` in `closings`.
const assert = require("node:assert");
const fs = require("node:fs");
const readline = require("node:readline");
const { setTimeout: sleep } = require("node:timers/promises");
const { kv, check } = require("./wire");
const { ZioClient, Proxy: BreakableWire, NOT_LEADER_ANYMORE } = require("./zio_client");

const DEADLINE = 240_000;

const lines = readline.createInterface({ input: process.stdin })[Symbol.asyncIterator]();
// Sends a request to the Rust test, and returns its answer.
const askTest = async (...request) => {
  process.stdout.write(`${request.join(" ")}\n`);
  return (await lines.next()).value;
};
const leader = () => askTest("leader");
const follower = () => askTest("follower");

const EMPTY = Buffer.alloc(0);
// Checks that a command has succeeded, for which kv has an empty response.
const succeeds = async (response) => assert.deepEqual(await response, EMPTY);
const range = (first, last) => Array.from({ length: last - first + 1 }, (_, i) => first + i);

// Breaks TCP connections while commands are on their way. The client connects first to the leader, and then to the
// proxy of a follower. It watches the key that it sets, so it gets a notification for each command that takes effect.
async function drops(members, proxies) {
  const [leaderName, followerName] = [await leader(), await follower()];
  for (const [name, endpoint] of [[leaderName, members[leaderName]], [followerName, proxies[followerName]]]) {
    // The client connects through a TCP forwarder in this script, so that the test can break its connections.
    const wire = await BreakableWire.to(endpoint);
    const client = await new ZioClient({ [name]: wire.endpoint }, name, { stays: true }).create();
    const { session } = client;
    await succeeds(client.command(kv.watch(name)));
    // The commands set the key to 1, 2, 3 and so on. `last` is the last value that was sent.
    let last = 0;
    for (const _ of range(1, 3)) {
      const responses = range(last + 1, last + 30).map((n) => client.command(kv.set(name, `${n}`)));
      last += 30;
      // Break the connections after a few of the 30 commands are answered.
      await responses[5];
      const closings = client.closings.length;
      wire.drop();
      // libzmq reconnects without telling the client. The node answers the next message with
      // `SessionClosed`, because the new connection has no session.
      await Promise.all(responses.map(succeeds));
      await client.until(() => client.closings.length > closings && client.state === "open");
      assert.deepEqual(client.closings.at(-1), [NOT_LEADER_ANYMORE, await leader()]);
    }
    // The session also continues on a new socket.
    await client.reopen();
    assert.equal(client.session, session);
    await succeeds(client.command(kv.set(name, "end")));
    await client.until(() => client.received === BigInt(last + 1));
    expectOnce(client, name, [...range(1, last).map(String), "end"]);
    await client.close();
    // The forwarder must still pass on the request to close. So wait until the cluster has no session any more.
    await askTest("no-session");
    wire.close();
  }
}

// Checks that each command took effect once. The client got a notification for each change.
function expectOnce(client, key, values) {
  // Each notification is [id, key, value], and the ids count from 1.
  const delivered = client.delivered();
  assert.deepEqual(delivered.map(([id]) => id), range(1, values.length).map(BigInt));
  const sorted = (texts) => [...texts].sort();
  assert.deepEqual(sorted(delivered.map(([, , value]) => value)), sorted(values));
  assert(delivered.every(([, changed]) => changed === key));
}

// Leaders are killed. One client stays connected to a proxy, and another one follows the leader.
async function leaders(members, proxies) {
  const stays = await new ZioClient(proxies, await follower(), { stays: true }).create();
  const follows = await new ZioClient(members, await follower()).create();
  const clients = [[stays, "stays"], [follows, "follows"]];
  for (const [client, key] of clients) await succeeds(client.command(kv.watch(key)));
  let last = 0;
  for (const _ of range(1, 3)) {
    const numbers = range(last + 1, last + 50);
    last += 50;
    const responses = clients.flatMap(([client, key]) =>
      numbers.map((n) => client.command(kv.set(key, `${n}`))));
    await Promise.any(responses);
    const killed = await askTest("kill-leader");
    // The killed node may be the one whose proxy `stays` uses. That client then gets no response until the restart, so
    // wait only for a while.
    await Promise.race([Promise.all(responses), sleep(3000)]);
    await askTest("restart", killed);
    await Promise.all(responses.map(succeeds));
  }
  for (const [client, key] of clients) {
    await client.until(() => client.received === BigInt(last));
    expectOnce(client, key, range(1, last).map(String));
    await client.close();
  }
}

const SCENARIOS = { drops, leaders };

async function main(scenario, encodedMessagesFile, ...nodes) {
  // First test the encoder and decoder of wire.js. `check` returns the number of messages that it has compared.
  assert(check(JSON.parse(fs.readFileSync(encodedMessagesFile, "utf8"))) > 40);
  setTimeout(() => { throw new Error(`${scenario} takes too long`); }, DEADLINE).unref();
  const endpoints = nodes.map((node) => node.split("="));
  const members = Object.fromEntries(endpoints.map(([name, client]) => [name, client]));
  const proxies = Object.fromEntries(endpoints.map(([name, , proxy]) => [name, proxy]));
  await SCENARIOS[scenario](members, proxies);
  await askTest("no-session");
  process.exit(0);
}

main(...process.argv.slice(2)).catch((error) => {
  console.error(error);
  process.exit(1);
});
