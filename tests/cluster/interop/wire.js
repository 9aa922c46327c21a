// Encodes and decodes the messages of protocol version 1, which is that of the Scala library zio-raft.
// zio_client.js uses it. Each type of field is an object with `write` and `read`.

const HEADER = Buffer.from("zraft\x01", "latin1");

class Reader {
  constructor(frame) { this.frame = frame; this.at = 0; }

  take(length) {
    if (this.at + length > this.frame.length) throw new Error("the frame is too short");
    const start = this.at;
    this.at += length;
    return this.frame.subarray(start, this.at);
  }
}

// An integer of this many `bytes`. `put` and `get` name the methods of `Buffer` that write and read it.
const number = (bytes, put, get) => ({
  write: (value) => { const b = Buffer.alloc(bytes); b[put](bytes === 8 ? BigInt(value) : value); return b; },
  read: (reader) => reader.take(bytes)[get](),
});
const u8 = number(1, "writeUInt8", "readUInt8");
const u16 = number(2, "writeUInt16BE", "readUInt16BE");
const i32 = number(4, "writeInt32BE", "readInt32BE");
const i64 = number(8, "writeBigInt64BE", "readBigInt64BE");

// A string after its length, whose type is `length`.
const text = (length) => ({
  write: (value) => { const b = Buffer.from(value); return Buffer.concat([length.write(b.length), b]); },
  read: (reader) => reader.take(length.read(reader)).toString(),
});
const payload = {
  write: (value) => Buffer.concat([i32.write(value.length), value]),
  read: (reader) => Buffer.from(reader.take(i32.read(reader))),
};
const capabilities = {
  write: (pairs) => Buffer.concat([u16.write(pairs.length), ...pairs.flat().map(text(u16).write)]),
  read: (reader) => Array.from({ length: u16.read(reader) },
    () => [text(u16).read(reader), text(u16).read(reader)]),
};
// The optional name of the leader, which is always the last field. A single bit says whether there is a name. The name
// follows that bit without padding, so each of its bytes straddles two bytes of the frame.
const member = {
  write: (name) => {
    if (name === null) return Buffer.from([0]);
    const raw = text(u16).write(name);
    const out = Buffer.alloc(raw.length + 1);
    out[0] = 0x80;
    for (const [i, byte] of raw.entries()) {
      out[i] |= byte >> 1;
      out[i + 1] |= (byte & 1) << 7;
    }
    return out;
  },
  read: (reader) => {
    const rest = reader.take(reader.frame.length - reader.at);
    const hasName = (rest[0] & 0x80) !== 0;
    if (!hasName) return null;
    const raw = Buffer.alloc(rest.length - 1);
    for (let i = 0; i < raw.length; i++) raw[i] = ((rest[i] << 1) | (rest[i + 1] >> 7)) & 0xff;
    return text(u16).read(new Reader(raw));
  },
};

// The messages of each side, with their tag and the types of their fields.
const CLIENT = {
  CreateSession: [1, capabilities, i64],
  ContinueSession: [2, text(u8), i64],
  KeepAlive: [3, i64],
  ClientRequest: [4, i64, i64, payload, i64],
  ServerRequestAck: [5, i64],
  CloseSession: [6, u8],
  ConnectionClosed: [7],
  Query: [8, text(u16), payload, i64],
};
const SERVER = {
  SessionCreated: [1, text(u8), i64],
  SessionContinued: [2, i64],
  SessionRejected: [3, u8, i64, member],
  SessionClosed: [4, u8, member],
  KeepAliveResponse: [5, i64],
  ClientResponse: [6, i64, payload],
  ServerRequest: [7, i64, payload, i64],
  RequestError: [8, i64, u8],
  QueryResponse: [9, text(u16), payload],
};

function encode(table, type, ...values) {
  const [tag, ...fields] = table[type];
  return Buffer.concat([HEADER, u8.write(tag), ...fields.map((field, i) => field.write(values[i]))]);
}

function decode(table, frame) {
  const reader = new Reader(frame);
  if (!reader.take(6).equals(HEADER)) throw new Error("not version 1");
  const tag = u8.read(reader);
  const [type, layout] = Object.entries(table).find(([, candidate]) => candidate[0] === tag);
  const fields = layout.slice(1);
  return { type, values: fields.map((field) => field.read(reader)) };
}

// Tests this file with messages that zio-raft has encoded, and returns their number. Decoding and encoding each one
// must give the same bytes. Those in `golden.extra` also list their field values, which must encode to these bytes too.
function check(golden) {
  const assertRoundTrip = (table, type, hex) => {
    const { type: found, values } = decode(table, Buffer.from(hex, "hex"));
    if (found !== type || encode(table, type, ...values).toString("hex") !== hex) {
      throw new Error(`${type} ${hex}: ${found} ${values}`);
    }
  };
  for (const [name, hex] of Object.entries(golden.fixtures)) {
    // A fixture is named after its type of message, with this suffix if it names no leader.
    const type = name.replace(/NoLeader$/, "");
    assertRoundTrip(type in CLIENT ? CLIENT : SERVER, type, hex);
  }
  for (const { dir, type, args, hex } of golden.extra) {
    const table = dir === "client" ? CLIENT : SERVER;
    assertRoundTrip(table, type, hex);
    const values = table[type].slice(1).map((field, i) =>
      field === payload ? Buffer.from(args[i], "hex") : args[i]);
    if (encode(table, type, ...values).toString("hex") !== hex) throw new Error(`${type} ${args}`);
  }
  return Object.keys(golden.fixtures).length + golden.extra.length;
}

// The binary payloads of the module kv.
const kv = {
  set: (key, value) => Buffer.concat([Buffer.from("S"), text(i32).write(key), text(i32).write(value)]),
  watch: (key) => Buffer.concat([Buffer.from("W"), text(i32).write(key)]),
  notification: (payload) => {
    const reader = new Reader(payload);
    if (reader.take(1).toString() !== "N") throw new Error("not a notification");
    return [text(i32).read(reader), text(i32).read(reader)];
  },
};

module.exports = {
  check,
  kv,
  encode: (type, ...values) => encode(CLIENT, type, ...values),
  decode: (frame) => decode(SERVER, frame),
};
