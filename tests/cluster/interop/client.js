// A session of protocol version 1 with a CLIENT socket of libzmq. Argument: the endpoint of a node.
//
// ../interop.rs runs this against the module kv. Its payloads start with a letter: `S` sets a key, `G` gets it, `W`
// watches it, and `N` notifies the watcher. A message is `zraft`, the version, a tag, and big-endian fields.
const assert = require("node:assert");
const { setTimeout: sleep } = require("node:timers/promises");
const { Client } = require("zeromq/draft");

// Arbitrary values: the time that messages carry, in milliseconds, and a number that the node must send back.
const NOW = 1705680000000n;
const NONCE = 42n;

// The tags of the messages from the client.
const CREATE_SESSION = 1;
const KEEP_ALIVE = 3;
const COMMAND = 4;
const ACKNOWLEDGE = 5;
const CLOSE_SESSION = 6;
const QUERY = 8;
// The tags of the messages from the node.
const SESSION_CREATED = 1;
const KEEP_ALIVE_RESPONSE = 5;
const RESPONSE = 6;
const SERVER_REQUEST = 7;
const QUERY_RESPONSE = 9;

const i64 = (value) => { const b = Buffer.alloc(8); b.writeBigInt64BE(BigInt(value)); return b; };
const i32 = (value) => { const b = Buffer.alloc(4); b.writeInt32BE(value); return b; };
const u16 = (value) => { const b = Buffer.alloc(2); b.writeUInt16BE(value); return b; };
// Bytes after their length, which has 2 bytes for `short` and 4 for `long`.
const short = (value) => Buffer.concat([u16(value.length), Buffer.from(value)]);
const long = (value) => Buffer.concat([i32(value.length), Buffer.from(value)]);
const setKey = (key, value) => Buffer.concat([Buffer.from("S"), long(key), long(value)]);

/** Connects to a node. Returns the functions that exchange messages with it. */
function connect(endpoint) {
  const socket = new Client({ receiveTimeout: 60000, linger: 5000 });
  // libzmq disconnects if the node does not answer a PING within half a second.
  socket.heartbeatInterval = 100;
  socket.heartbeatTimeout = 500;
  socket.connect(endpoint);

  const send = (tag, ...parts) =>
    socket.send(Buffer.concat([Buffer.from("zraft\x01"), Buffer.from([tag]), ...parts]));
  // Receives a message, which must have one of these tags. Its first 6 bytes are `zraft` and the version.
  const receive = async (...tags) => {
    const [frame] = await socket.receive();
    assert.equal(frame.subarray(0, 6).toString("latin1"), "zraft\x01");
    assert(tags.includes(frame[6]), `tag ${frame[6]}, expected ${tags}`);
    return { tag: frame[6], body: frame.subarray(7) };
  };
  // A command has its own id, and then the id of the oldest command without a response. Here they are the same, because
  // only one command runs at a time.
  const command = (request, payload) =>
    send(COMMAND, i64(request), i64(request), long(payload), i64(NOW));
  // Expects a response with this id and an empty payload.
  const expectResponse = async (request) =>
    assert.deepEqual((await receive(RESPONSE)).body, Buffer.concat([i64(request), i32(0)]));
  const keepAlive = async (timestamp) => {
    await send(KEEP_ALIVE, i64(timestamp));
    assert.deepEqual((await receive(KEEP_ALIVE_RESPONSE)).body, i64(timestamp));
  };
  return { send, receive, command, expectResponse, keepAlive, close: () => socket.close() };
}

async function main(endpoint) {
  const { send, receive, command, expectResponse, keepAlive, close } = connect(endpoint);

  // The session has one capability, a pair of name and value. The response has the length of the session's id, then
  // this id, which is a UUID of 36 characters, and then the nonce.
  await send(CREATE_SESSION, u16(1), short("app"), short("interop"), i64(NONCE));
  const created = (await receive(SESSION_CREATED)).body;
  assert.equal(created[0], 36);
  assert.deepEqual(created.subarray(37), i64(NONCE));
  await keepAlive(NOW);

  await command(1, setKey("a", "1"));
  await expectResponse(1);
  await command(2, Buffer.concat([Buffer.from("W"), long("k")]));
  await expectResponse(2);
  await command(3, setKey("k", "v"));
  const notification = Buffer.concat([Buffer.from("N"), long("k"), long("v")]);
  // The response and the notification may come in either order.
  const received = {};
  while (Object.keys(received).length < 2) {
    const { tag, body } = await receive(RESPONSE, SERVER_REQUEST);
    received[tag] = body;
  }
  assert.deepEqual(received[RESPONSE], Buffer.concat([i64(3), i32(0)]));
  // The module's request has the id 1, and the notification as its payload. Its last 8 bytes are a time.
  assert.deepEqual(received[SERVER_REQUEST].subarray(0, -8), Buffer.concat([i64(1), long(notification)]));
  await send(ACKNOWLEDGE, i64(1));

  const query = Buffer.concat([Buffer.from("G"), long("a")]);
  // "first" is the id of the query, which the response repeats.
  await send(QUERY, short("first"), long(query), i64(NOW));
  // 0xff says that the key has a value.
  const answer = Buffer.concat([Buffer.from([0xff]), long("1")]);
  assert.deepEqual((await receive(QUERY_RESPONSE)).body, Buffer.concat([short("first"), long(answer)]));

  // Only heartbeats keep the connection open for a while.
  await sleep(1500);
  await keepAlive(NOW + 1n);
  // The reason 1 says that the client shuts down.
  await send(CLOSE_SESSION, Buffer.from([1]));
  close();
}

main(process.argv[2]).catch((error) => {
  console.error(error);
  process.exit(1);
});
