// Tests the C functions that the runtime offers to JavaScript as the object `host` (host.d.ts), without the library.
// Node.js runs the runtime in place of a Quorate node, because it starts the runtime within milliseconds.
//
// The runtime passes bytes as a string with one character for each byte. A *shape* is an array that describes a type to
// the runtime, and begins with the number of its kind (sdk/types/shape.ts).

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { runInNewContext } from "node:vm";
import { comparePlans } from "./compare-plans.mjs";
import { snapshot } from "./snapshot.mjs";

const runtime = readFileSync(process.env.QUORATE_JS_RUNTIME ?? new URL("runtime.wasm", import.meta.url));
const TIME_US = 1_735_689_600_123_456n;

/**
 * Builds a module from JavaScript. Its source map says that the first line is line 11 of src/a.ts, and so on.
 *
 * @param {string} source
 */
function build(source) {
  // In a source map, `AAUA` moves 10 lines down in the source, and `;AACA` one line down in both files.
  const mappings = `AAUA${";AACA".repeat(source.split("\n").length)}`;
  return snapshot(runtime, Buffer.from(source), { sources: ["src/a.ts"], mappings }).code;
}

// A module that evaluates its command as JavaScript, and responds with the value or the exception. The command `fail`
// throws outside of the `try`. The zero byte before a response marks a success, and `(0, eval)` evaluates the code in
// the global scope.
const evaluator = new WebAssembly.Module(
  new Uint8Array(
    build(`globalThis.host = quorateHost;
      const quorate_apply = () => {
        const code = host.fromUtf8(host.input(0));
        if (code === "fail") null.field;
        try { return "\\0" + host.toJson((0, eval)(code)); } catch (error) { return "\\0" + host.toJson(String(error)); }
      };
      host.register({ manifest: {}, schema: {}, exports: { quorate_apply } });`),
  ),
);

/**
 * Evaluates `code` in a new instance of `evaluator`, and returns its value, or its exception, as JSON.
 *
 * @param {string} code
 * @param {number} seed The first byte of the random seed.
 * @param {object} call
 * @param {number} [call.flags] The flags of the header.
 * @param {string[]} [call.reads] Gets each key that is read.
 * @param {string[]} [call.effects] Gets each effect. Without this list, an effect fails the test.
 * @param {number[]} [call.sizes] Gets the size of the memory at each rewind.
 */
function run(code, seed = 0, { flags = 0, reads = [], effects, sizes = [] } = {}) {
  /** A copy of the memory for each open checkpoint. @type {Buffer[]} */
  const checkpoints = [];
  let kept = Buffer.alloc(0);
  /** @type {Map<string, Buffer>} */
  const store = new Map();
  /** @type {(pointer: number, length: number) => Buffer} */
  const bytes = (pointer, length) => Buffer.from(memory.buffer, pointer, length);
  /** @type {Record<string, (...values: number[]) => unknown>} */
  const imports = {
    abort(message, length, file, fileLength, line) {
      throw new Error(`${bytes(file, fileLength)}:${line}: ${bytes(message, length)}`);
    },
    store_put(key, keyLength, value, length) {
      store.set(bytes(key, keyLength).toString("hex"), Buffer.from(bytes(value, length)));
    },
    store_delete(key, keyLength) {
      store.delete(bytes(key, keyLength).toString("hex"));
    },
    store_get(key, keyLength, out, capacity) {
      reads.push(bytes(key, keyLength).toString());
      const value = store.get(bytes(key, keyLength).toString("hex"));
      if (value && value.length <= capacity) bytes(out, capacity).set(value);
      return BigInt(value?.length ?? -1);
    },
    emit(effect, length) {
      (effects ?? assert.fail("emit")).push(bytes(effect, length).toString());
    },
    checkpoint() {
      checkpoints.push(Buffer.from(memory.buffer.slice(0)));
    },
    rewind(pointer, length) {
      kept = Buffer.from(bytes(pointer, length));
      const saved = checkpoints.pop() ?? assert.fail("no checkpoint is open");
      bytes(0, memory.buffer.byteLength).fill(0, saved.length).set(saved);
      sizes.push(memory.buffer.byteLength);
    },
    read_kept(out, capacity) {
      if (kept.length <= capacity) bytes(out, capacity).set(kept);
      return BigInt(kept.length);
    },
  };
  for (const { name } of WebAssembly.Module.imports(evaluator)) imports[name] ??= () => assert.fail(name);
  const { exports } = new WebAssembly.Instance(evaluator, { quorate: imports });
  const memory = /** @type {WebAssembly.Memory} */ (exports.memory);
  // An input begins with a header of 62 bytes, which has the time at offset 0 and the random seed at offset 20.
  const input = Buffer.concat([Buffer.alloc(62), Buffer.from(code)]);
  input.writeBigUInt64LE(TIME_US);
  input[20] = seed;
  input[54] = flags;
  const pointer = /** @type {CallableFunction} */ (exports.quorate_alloc)(input.length);
  bytes(pointer, input.length).set(input);
  const pair = /** @type {CallableFunction} */ (exports.quorate_apply)(pointer, input.length);
  // The result is `pointer << 32 | length`. Skip the first byte, which marks a success.
  return bytes(Number(pair >> 32n) + 1, Number(pair & 0xffffffffn) - 1).toString();
}

/** Returns a string literal with one character for each byte. @param {string | Buffer} bytes */
const literal = (bytes) => JSON.stringify(Buffer.from(bytes).toString("latin1"));
/** Evaluates an expression whose value is bytes, and returns them in hex. @param {string} expression */
const hex = (expression) => Buffer.from(JSON.parse(run(expression)), "latin1").toString("hex");

test("JSON is read and written unchanged", () => {
  const nested = "[".repeat(127) + "]".repeat(127);
  const texts = String.raw`null true false 0 -1 2147483648 9007199254740991 -9007199254740992 1.5 -2.5e-7 1e+21
    18446744073709551615 -170141183460469231731687303715884105728 ${"7".repeat(300)}
    "" "a\"\\\b\f\n\r\t\u0000\u001f/" "ÿé€😀�"
    [] {} [1,[2,{"a":null}]] {"b":1,"2":2,"1":3,"é":4,"Ã©":5,"":6,"__proto__":{"x":7}} ${nested}`;
  for (const text of texts.split(/\s+/)) assert.equal(run(`host.fromJson(${literal(text)})`), text);
  const other = String.raw` { "\u0061" : [ "\ud83d\ude00\/" , 1E2 ] } `;
  assert.equal(run(`host.fromJson(${literal(other)})`), '{"a":["😀/",100]}');
  // Only an integer beyond 2^53 - 1 becomes a bigint. A number with an exponent stays a number.
  const types = `host.fromJson("[9007199254740991,9007199254740992,1e18]").map((value) => typeof value)`;
  assert.equal(run(types), '["number","bigint","number"]');
  assert.equal(run("typeof host.fromJson(host.toJson(2 ** 60))"), '"number"');
  const odd = `[{ a: undefined, [Symbol()]: 1 }, Object.freeze([1, , undefined]), JSON.rawJSON("1.0")]`;
  assert.equal(run(odd), "[{},[1,null,null],1.0]");
});

test("invalid JSON is refused", () => {
  const texts =
    String.raw`nul tru 01 - 1. .5 1e 1e999 +1 NaN " "\ "\x" "\u12" "\ud800" "\udc00" "\ud800\u0041" [ [1,] [,]
    { {"a"} {"a":} {"a":1,} {a:1} 1,2 []] ${"[".repeat(128)}${"]".repeat(128)}`.split(/\s+/);
  // In hex: strings with invalid UTF-8, a string with a raw newline, and a number followed by a zero byte.
  const bytes = ["22ff22", "22c08022", "22eda08022", "22e28222", "22f490808022", "220a22", "3100"];
  for (const text of ["", ...texts, ...bytes.map((digits) => Buffer.from(digits, "hex"))]) {
    assert.match(run(`host.fromJson(${literal(text)})`), /^"SyntaxError: .* at byte \d+/, String(text));
  }
});

test("values without JSON are refused", () => {
  const values = ["NaN", "[1 / 0]", String.raw`"\ud800"`, "() => 1", "Symbol()", "new Map()", "new Date()"];
  for (const value of [...values, "({ get a() { return 1; } })", "const a = []; a.push(a); a"]) {
    assert.match(run(value), /^"TypeError: /, value);
  }
});

test("keys and integers have the encoding of Rust", () => {
  // A string is UTF-8, with `00 ff` for each zero byte, and `00 01` at the end.
  assert.equal(hex(String.raw`host.toStringKey("a\0é😀")`), "6100ffc3a9f09f98800001");
  // An integer is big-endian. A signed one has its top bit flipped, so that negative numbers sort first.
  assert.equal(hex("host.toIntegerKey(-2, 2, true)"), "7ffe");
  assert.equal(hex("host.toIntegerKey(2n ** 64n - 2n, 8, false)"), "fffffffffffffffe");
  assert.equal(hex("host.toLittleEndian(0x010203, 4)"), "03020100");
  assert.equal(run(String.raw`host.fromLittleEndian("\0\x03\x02", 1, 2)`), "515");
  // Each string has the arguments of `toIntegerKey`: the value, the width in bytes, and whether it is signed.
  for (const key of ["-128, 1, true", "255, 1, false", "-9223372036854775808n, 8, true", "-1, 8, true"]) {
    const [value, ...type] = key.split(", ");
    assert.equal(run(`host.fromIntegerKey(host.toIntegerKey(${key}), 0, ${type})`), value.replace("n", ""));
  }
  const wrong = [
    "128, 1, true",
    "-129, 1, true",
    "256, 1",
    "-1, 8",
    "-1n, 8",
    "2n ** 63n, 8, true",
    "0.5, 4",
  ];
  for (const key of [...wrong, "2 ** 53, 8", "NaN, 4", "1, 9"]) {
    assert.match(run(`host.toIntegerKey(${key})`), /^"RangeError: /, key);
  }
  assert.match(run(`host.fromIntegerKey("abc", 2, 2, false)`), /^"RangeError: /);
  assert.match(run(String.raw`host.fromUtf8("\xff")`), /^"TypeError: /);
});

test("store takes bytes in every form of string, up to its limits", () => {
  // QuickJS has several forms of strings. This value of exactly 1 MiB is a rope, two strings that are not joined yet.
  // The key "k" is cut from a string with two bytes for each character.
  const large = `"x".repeat(1 << 19) + "y".repeat(1 << 19)`;
  assert.equal(run(`host.put("€k".slice(1), ${large}); host.get("k") === ${large}`), "true");
  const read = `host.putJson("k", { a: 1 }); [host.getJson("k"), host.has("k"), host.has("l"), host.get("l")]`;
  assert.equal(run(read), '[{"a":1},true,false,null]');
  assert.match(run(`host.put("k", ${large} + "z")`), /RangeError: a value has 1048577 bytes/);
  assert.match(run(`host.get("k".repeat(1025))`), /RangeError: a key has 1025 bytes/);
  assert.match(run(`host.get("€")`), /^"TypeError: /);
});

test("journal undoes a change that throws, and an outer one undoes an inner success", () => {
  // `withJournal` calls a function, and undoes its writes if it throws. If the second argument is false, the writes are
  // undone even after a success.
  const before = `const large = "x".repeat(5000); host.put("a", large); host.put("b", "");
    const change = () => { host.put("a", "1"); host.put("a", "2"); host.delete("b"); host.put("c", "3"); };`;
  const after = `[host.get("a") === large, host.get("b"), host.get("c")]`;
  const undone = '[true,"",null]';
  for (const [code, expected] of [
    ["host.withJournal(change, true)", '[false,null,"3"]'],
    ["host.withJournal(change, false)", undone],
    ["try { host.withJournal(() => { change(); null.a; }, true); } catch {}", undone],
    ["host.withJournal(() => host.withJournal(change, true), false)", undone],
    [
      'host.withJournal(() => { host.put("c", "4"); host.withJournal(change, false); }, true)',
      '[true,"","4"]',
    ],
  ]) {
    assert.equal(run(`${before} ${code}; ${after}`), expected, code);
  }
  // `emit` passes an effect, such as a new timer, to the node. An undone effect is only counted. A kept one is passed
  // on, which throws here, because `run` gets no list for effects.
  assert.equal(run('host.withJournal(() => host.emit("e"), false); host.changes.effects'), "1");
  assert.throws(() => run('host.withJournal(() => host.emit("e"), true)'), /emit/);
  // The journal also undoes writes that C code makes. `replaceEntry` serves only as an example of such code: with these
  // arguments, it writes the keys "ia1" and "Ta".
  const totals = 'host.withJournal(() => host.replaceEntry("T", 1, undefined, "ia1", 1, 5), false)';
  assert.equal(
    run(`${totals}; [host.has("ia1"), host.has("Ta"), host.changes.writes > 0]`),
    "[false,false,true]",
  );
});

test("shortcut handles usual values, and leaves the others to the general function", () => {
  // A *shortcut* does a map's `get` or `set` in C. Its last argument is the general function, its fallback.
  // This map has the prefix "m". `[4, false, 1, 0, 255]` is the shape of its keys, unsigned integers of one byte, and
  // `[1]` that of its values, strings. The first argument of `get` and `set` is the unused context.
  const declare = `const [get, set] = ["get", "set"].map((operation) =>
    host.shortcut(operation, "m", [4, false, 1, 0, 255], [1], (_, key) => ["general", key]));`;
  // The key 65 is stored as "mA". Its value has four bytes: "é" in UTF-8, and the two quotes of JSON.
  const usual = `set(0, 65, "é"); [get(0, 65), get(0, 66), host.get("mA").length]`;
  assert.equal(run(declare + usual), '["é",null,4]');
  // The general function gets a stored value that is not a string, a key out of range, and values that cannot be
  // stored.
  assert.equal(run(`${declare} host.put("mA", "1"); get(0, 65)`), '["general",65]');
  assert.equal(run(`${declare} get(0, 256)`), '["general",256]');
  for (const value of ["1", String.raw`"\ud800"`, '"x".repeat(1 << 20)']) {
    assert.equal(run(`${declare} [set(0, 65, ${value}), host.has("mA")]`), '[["general",65],false]', value);
  }
});

test("a string is escaped wherever its special character is", () => {
  // The runtime tests eight bytes at once. `[1]` is the shape of a string.
  const listMistakes = `const mistakes = [];
    for (let code = 0; code < 256; code++) for (let at = 0; at < 19; at++) {
      const text = "!".repeat(at) + String.fromCharCode(code) + "#".repeat(18 - at);
      const json = host.toUtf8(JSON.stringify(text));
      if (host.toJsonAs([1], text, "") !== json || host.fromJsonAs([1], json) !== text) mistakes.push(text);
    }
    mistakes`;
  assert.equal(run(listMistakes), "[]");
});

test("integers of each length are written and read with a shape", () => {
  // The kind 4 is an integer, here signed, and the kind 12 an array. The last argument of `toJsonAs` is a prefix for
  // its result. That of `fromJsonAs` is returned if the function gives up.
  const shape = "[4, true, 8, -(2 ** 53), 2 ** 53]";
  const edges = Array.from({ length: 16 }, (_, digits) => [10 ** digits - 1, 10 ** digits, -(10 ** digits)]);
  const list = JSON.stringify([...edges.flat(), 2 ** 31, 2 ** 32 - 1, 2 ** 32]);
  assert.equal(run(`host.toJsonAs([12, ${shape}], ${list}, "")`), `"${list}"`);
  assert.equal(run(`host.fromJsonAs([12, ${shape}], "${list}")`), list);
  for (const text of ["", "-", "01", "- 1", "1.0", "1e1", "1".repeat(19)]) {
    assert.equal(run(`host.fromJsonAs(${shape}, "${text}", "given up")`), '"given up"', text);
  }
});

// This is also the fuzz target for the readers of plans. For a long run, set QUORATE_CASES and QUORATE_SEED.
test("a plan changes no result, for random shapes and damaged input", () => {
  const first = Number(process.env.QUORATE_SEED ?? 0);
  for (let seed = first; seed < first + Number(process.env.QUORATE_CASES ?? 20); seed++) {
    const result = JSON.parse(run(`(${comparePlans})(host, ${seed}, 20)`));
    assert.deepEqual(result.differences ?? result, [], `QUORATE_SEED=${seed} QUORATE_CASES=1`);
    assert.ok(result.successes > 500, `only ${result.successes} conversions have succeeded`);
  }
});

test("a plan takes exactly the valid UTF-8", () => {
  const code = String.raw`const shape = [1], mistakes = [];
    host.plan(shape);
    for (let first = 0; first < 256; first++) for (const second of "\x7f\x80\x8f\x90\x9f\xa0\xbf\xc0")
      for (const rest of ["", "\x7f", "\x80", "\xbf", "\xc0", "\x80\x7f", "\x80\x80", "\xbf\xbf", "\xbf\xc0"]) {
        const json = '"' + String.fromCharCode(first) + second + rest + '"';
        if (host.fromJsonAs(shape, json) !== host.fromJsonAs([1], json)) mistakes.push(json);
      }
    mistakes`;
  assert.equal(run(code), "[]");
});

test("a plan reads null after a blank as the absence of an optional value", () => {
  // The kind 10 is an optional type. Its inner type, any JSON, would read `null` as itself.
  const code = `const shape = [10, [18], "absent"]; host.plan(shape); host.fromJsonAs(shape, " null")`;
  assert.equal(run(code), '"absent"');
});

test("a plan leaves too deep a value to the library", () => {
  // The kind 21 is a recursive type, here an array of itself. Each array takes two of the 100 levels.
  const code = `const shape = [21, [0]]; shape[1] = [12, shape];
    const results = () => [50, 51, 100000].map((levels) => {
      const json = "[".repeat(levels) + "]".repeat(levels);
      let value = [];
      for (let level = 1; level < levels; level++) value = [value];
      return [host.fromJsonAs(shape, json) !== undefined, host.toJsonAs(shape, value, "") === json];
    });
    const unplanned = results();
    host.plan(shape);
    [unplanned, results()]`;
  const expected = "[[true,true],[false,false],[false,false]]";
  assert.equal(run(code), `[${expected},${expected}]`);
});

test("a plan reads an object with any number of absent fields", () => {
  // The kind 14 is an object, and each of its fields here an optional boolean. Only the first 64 have a bit for a gap.
  const code = `const names = Array.from({ length: 70 }, (_, at) => "field" + at);
    const shape = [14, Object.fromEntries(names.map((name) => [name, name])), ...names.map(() => [10, [2], undefined])];
    host.plan(shape);
    names.filter((_, absent) => [(at) => at !== absent, (at) => at > absent, (at) => at % (absent + 1)].some((has) => {
      const json = host.toJson(Object.fromEntries(names.filter((_, at) => has(at)).map((name) => [name, true])));
      const row = host.fromJsonAs(shape, json);
      const isWrong = JSON.stringify(row) !== json || names.some((name, at) => name in row !== !!has(at));
      row.added = 1;
      return isWrong || "added" in host.fromJsonAs(shape, json);
    }))`;
  assert.equal(run(code), "[]");
});

test("shortcut takes only values with its prefix", () => {
  const code = `const [get, set] = ["get", "set"].map((operation) =>
      host.shortcut(operation, "m", [4, false, 1, 0, 255], [1], () => "general", undefined, "v2 "));
    set(0, 65, "a");
    [host.get("mA"), ...['v2 "b"', '"b"', 'v3 "b"', "v2", ""].map((row) => (host.put("mA", row), get(0, 65)))]`;
  assert.deepEqual(JSON.parse(run(code)), ['v2 "a"', "b", "general", "general", "general", "general"]);
});

test("UUID has only hyphens and digits in lower case, each in its place", () => {
  // Puts each byte at each position of a UUID, and lists the texts that the runtime gets wrong. `[8]` is the shape of a
  // UUID.
  const mistakes = `const uuid = "01234567-89ab-cdef-0123-456789abcdef", mistakes = [];
    for (let at = 0; at < 36; at++) for (let byte = 0; byte < 256; byte++) {
      const text = uuid.slice(0, at) + String.fromCharCode(byte) + uuid.slice(at + 1);
      const key = host.toKeyAs([8], text, "");
      const isValid = /^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$/.test(text);
      if (isValid ? host.fromKeyAs([8], key, 0) !== text : key !== undefined) mistakes.push(text);
    }
    mistakes`;
  assert.equal(run(mistakes), "[]");
});

// `replaceEntry` updates an index that counts and sums its rows. Take an index of orders by their day, which is the
// indexed *field*. If order 1 is from the day "a" and costs 5, the index stores two keys:
//
//   ia1  {"amount":5,"field":1}  The *entry* of the order. Its key is the prefix "i", the day, and the order's id. Its
//                                value, the *contribution*, has the price, and the length of the field "a".
//   Ta   {"count":1,"sum":5}     The *total* of the day, under the prefix "T".

/** The largest integer that `replaceEntry` handles. */
const NINES = 10n ** 18n - 1n;
/** @type {(amount: number | bigint | string, field?: number) => string} */
const contribution = (amount, field = 1) => `{"amount":${amount},"field":${field}}`;
/** @type {(count: number | bigint, sum: number | bigint | string) => string} */
const total = (count, sum) => `{"count":${count},"sum":${sum}}`;

/**
 * Calls `replaceEntry` on a store with the data `before`. The arguments `1` say that the field begins at offset 1 of an
 * entry, and is 1 byte long. In the list `journal`, the function records the old value of each key that it writes.
 *
 * @param {Record<string, string>} before
 * @param {{ deleted?: string, written?: string, amount?: number | bigint }} change
 */
function replaceEntry(before, { deleted, written, amount = 0 }) {
  const entries = `${JSON.stringify(deleted)}, ${JSON.stringify(written)}`;
  const amountCode = typeof amount === "bigint" ? `${amount}n` : amount;
  const code = `const before = ${JSON.stringify(before)}, journal = [];
    for (const key in before) host.put(key, before[key]);
    const isDone = host.replaceEntry("T", 1, ${entries}, 1, ${amountCode}, journal);
    const after = Object.fromEntries(["ia1", "ib1", "Ta", "Tb"].map((key) => [key, host.get(key)]));
    ({ isDone, after, journal })`;
  return JSON.parse(run(code));
}

test("replacing an entry updates the totals, and records the old values", () => {
  const before = { ia1: contribution(5), Ta: total(1, 5) };
  assert.deepEqual(replaceEntry(before, { deleted: "ia1", written: "ib1", amount: -7 }), {
    isDone: true,
    after: { ib1: contribution(-7), Tb: total(1, -7) },
    journal: [
      ["Ta", before.Ta],
      ["ia1", before.ia1],
      ["Tb", null],
      ["ib1", null],
    ],
  });
  const unchanged = { isDone: true, after: before, journal: [] };
  assert.deepEqual(replaceEntry(before, { written: "ia1", amount: 5 }), unchanged);
  // An entry with an empty value is not in the total yet, so replacing it raises the count.
  const uncounted = replaceEntry({ ia1: "", Ta: total(1, 5) }, { written: "ia1", amount: -5 });
  assert.deepEqual(uncounted.after, { ia1: contribution(-5), Ta: total(2, 0) });
});

test("totals are exact for the largest integers that the runtime handles", () => {
  for (const amount of [NINES, -NINES, Number.MAX_SAFE_INTEGER, Number.MIN_SAFE_INTEGER]) {
    const before = { ia1: contribution(-amount), Ta: total(NINES, amount) };
    const { after } = replaceEntry(before, { written: "ia1", amount });
    // The sum was `amount`. It loses the old contribution `-amount`, and gains the new one.
    assert.deepEqual(after, { ia1: contribution(amount), Ta: total(NINES, 3n * BigInt(amount)) });
  }
});

test("replacing an entry gives up on wide integers and malformed values, and changes nothing", () => {
  /** @type {typeof replaceEntry} */
  const assertGivesUp = (before, change) =>
    assert.deepEqual(replaceEntry(before, change), { isDone: false, after: before, journal: [] });
  const wide = [NINES + 1n, -NINES - 1n, -(2n ** 63n), 2n ** 64n - 1n, 2n ** 64n + 1n, -(2n ** 127n)];
  for (const amount of [...wide, 0.5, Number.NaN, 2 ** 53]) assertGivesUp({}, { written: "ia1", amount });

  const integers = [...wide, "", "-", "-0", "01", "1.5", "1e3", " 1", "1}", '"1"', "1".repeat(100)];
  const others = ["{}", "null", '{"amount":1', '{"count":1,"sum":1', `${total(1, 1)}\0`];
  const wrongFields = [-1, 3, 2 ** 32 + 1].map((field) => contribution(1, field));
  const entries = [...integers.map((amount) => contribution(amount)), ...others, ...wrongFields];
  const totals = [...integers.map((sum) => total(1, sum)), ...others, ""];
  for (const change of [{ deleted: "ia1" }, { written: "ia1", amount: 2 }]) {
    for (const ia1 of entries) assertGivesUp({ ia1, Ta: total(1, 1) }, change);
    for (const Ta of totals) assertGivesUp({ ia1: contribution(1), Ta }, change);
  }
  // The key of the entry, and then that of its total, exceed the store's limit of 1,024 bytes.
  assertGivesUp({}, { written: "i".repeat(1025) });
  assert.equal(run(`host.replaceEntry("T".repeat(1024), 1, undefined, "ia1", 1, 0)`), "false");
});

test("spread copies an object as Node.js does, and leaves the source alone", () => {
  const sources = [
    "{}",
    "{ a: 1, b: 'x', c: [2] }",
    "{ b: 1, 2: 2, a: 3, 1: 4 }",
    "{ a: 1, [Symbol.for('s')]: 2 }",
    "{ a: 1, get b() { return this.a + 1; } }",
    "{ __proto__: null, a: 1 }",
    "{ __proto__: { inherited: 1 }, a: 1 }",
    "Object.freeze({ a: 1, b: 2 })",
    "Object.preventExtensions({ a: 1, b: 2 })",
    "Object.defineProperty({ a: 1 }, 'hidden', { value: 2, writable: true, configurable: true })",
    "((row) => (delete row.b, row))({ a: 1, b: 2, c: 3 })",
    "new Marked({ a: 1 })",
    "new Proxy({ a: 1 }, { get: () => 5 })",
    "[7, 8]",
    "'text'",
    "null",
  ];
  const copies = [
    "{ ...source }",
    "{ ...source, a: 9, z: 9 }",
    "{ z: 9, ...source }",
    "{ ...source, ...{ y: 1 } }",
  ];
  for (const source of sources) {
    const code = `{
      class Marked extends (function (object) { return object; }) { #mark; static has = (object) => #mark in object; }
      const describe = (object) => [Object.entries(Object.getOwnPropertyDescriptors(Object(object))).map(
        ([name, { value, writable, enumerable }]) => [name, value ?? 0, !!writable, enumerable]),
        Object.getOwnPropertySymbols(Object(object)).length, Marked.has(Object(object))];
      const source = ${source};
      const copies = [${copies}, (({ a, ...rest }) => rest)(source ?? {})];
      const before = copies.map(describe);
      for (const copy of copies) { copy.b = 7; copy.added = 8; delete copy.a; }
      [before, copies.map(describe), describe(source)];
    }`;
    assert.equal(run(code), JSON.stringify(runInNewContext(code)), source);
  }
});

test("objects that share their layouts behave as in Node.js", () => {
  // Random steps on a few objects, whose layouts grow along the same paths, and past the limit for shared layouts.
  const code = `{
    let state = 1;
    const below = (end) => (state = (state * 48271) % (2 ** 31 - 1)) % end;
    const prototypes = [Object.prototype, null, { inherited: 1 }];
    const objects = Array.from({ length: 8 }, () => ({})), seen = [];
    for (let step = 0; step < 20000; step++) {
      const at = below(8), object = objects[at], kind = below(400);
      const name = "name" + (below(4) ? Object.keys(object).length : below(50));
      if (kind < 4) objects[at] = Object.create(prototypes[below(3)]);
      else if (kind < 8) objects[at] = { name0: step, name1: [step], name0: "again" };
      else if (kind < 16) objects[at] = { ...objects[below(8)], name2: step, [name]: "text" + step };
      else if (kind < 18) delete object[name];
      else if (kind < 19) Reflect.defineProperty(object, name, { get: () => step, enumerable: true });
      else if (kind < 20) Object.freeze(object);
      else if (kind < 21) objects[at] = Object.create(object);
      else object[name] = step;
      if (step % 50 === 0) seen.push(Object.entries(objects[at]), objects[at][name] ?? 0);
    }
    seen;
  }`;
  assert.equal(run(code), JSON.stringify(runInNewContext(code)));
});

test("long chains of values are freed without recursion", () => {
  for (const link of ["[chain]", "{ chain }", "Object.create(chain)", "((last) => [() => last])(chain)"]) {
    assert.equal(run(`let chain = {}; for (let i = 0; i < 1e5; i++) chain = ${link}; chain = 1`), "1", link);
  }
});

test("memory of small values serves large ones later", () => {
  const small = `let rows = Array.from({ length: 250000 }, (_, id) => ({ id, text: "a row with the id " + id }));`;
  const large = "rows = []; while (rows.length < 48) rows.push(new Uint8Array(1 << 20)); rows.length";
  assert.equal(run(small + large), "48");
  assert.equal(run("for (let i = 0; i < 1e6; i++) { const a = { b: [i] }; a.b.push(a); } 1"), "1");
});

test("time and random numbers come from the header", () => {
  assert.equal(run("[host.time(), new Date().toISOString()]"), `[${TIME_US},"2025-01-01T00:00:00.123Z"]`);
  // The seed 1 gives xoroshiro128++ the state (1, 0). Its first result is `rotateLeft(1 + 0, 17) + 1`.
  assert.equal(run("host.fromLittleEndian(host.randomBytes(8), 0, 8)", 1), String(2 ** 17 + 1));
  assert.equal(run("Math.random()", 7), run("Math.random()", 7));
  assert.notEqual(run("Math.random()", 7), run("Math.random()", 8));
  const absent = "[typeof WeakRef, typeof performance, typeof setTimeout, typeof quorateHost]";
  assert.deepEqual(new Set(JSON.parse(run(absent))), new Set(["undefined"]));
});

test("live query reports once that it reads the time", () => {
  const LIVE = 16;
  /** @type {(code: string, flags: number) => string[]} */
  const readsOf = (code, flags) => {
    /** @type {string[]} */
    const reads = [];
    run(code, 0, { flags, reads });
    return reads;
  };
  for (const code of ["host.time() - host.time()", "Date.now()", "new Date().getDay()", "host.index()"]) {
    assert.deepEqual(readsOf(code, LIVE), ["quorate.time\0"], code);
    assert.deepEqual(readsOf(code, 0), [], code);
  }
  assert.deepEqual(readsOf("new Date(0).getDay()", LIVE), []);
});

test("full stack is an exception, full memory a trap, and cycles are collected", () => {
  assert.match(run("const f = () => f() + 1; f()"), /^"RangeError: /);
  assert.equal(run("const f = (n) => n && f(n - 1) + 1; f(500)"), "500");
  assert.throws(() => run("for (const a = []; ; ) a.push(new Uint8Array(1 << 20));"), /out of memory/);
  const cycles = "for (let i = 0; i < 200; i++) { const a = { text: 'x'.repeat(1 << 20) }; a.self = a; } 1";
  assert.equal(run(cycles), "1");
});

test("failure has the position in the source", () => {
  assert.throws(() => run("fail"), /^Error: src\/a.ts:14: TypeError: cannot read property 'field' of null$/);
  assert.throws(() => run("Promise.resolve().then(() => {}); 1"), /a module cannot wait/);
  assert.throws(() => build("const f = () => { throw Error('no'); };\nf();"), {
    message: "src/a.ts:11: Error: no; called from src/a.ts:12",
  });
  for (const code of ["Date.now()", "Math.random()", "quorateHost.get('k')"]) {
    assert.throws(() => build(`\ntry { ${code}; } catch {}`), /src\/a.ts:12: .* not in top-level code/, code);
  }
  assert.throws(() => build("for (;;);"), /top-level code runs too long/);
});

test("promise that is left rejected or pending fails the call", () => {
  const rejected = /src\/a.ts:\d+: an `async` function or a promise has failed.*: Error: no/;
  assert.throws(() => run("[1].forEach(async () => { throw Error('no'); }); 1"), rejected);
  assert.throws(() => run("Promise.reject(Error('no')); 1"), rejected);
  assert.throws(() => build("(async () => { throw Error('no'); })();"), rejected);
  for (const code of [
    "new Promise(() => {})",
    "(async () => await 1)()",
    "Promise.reject().catch(() => {})",
  ]) {
    assert.throws(() => run(`${code}; 1`), /a module cannot wait/, code);
  }
  assert.equal(run("[1].forEach(async () => {}); 1"), "1");
});

test("pure function has no time, random numbers or store", () => {
  // `callPure(work, argument, message)` traps with `message` if `work` uses any of these. A `catch` does not help.
  for (const code of ["Date.now()", "Math.random()", "host.get('k')"]) {
    assert.throws(() => run(`host.callPure(() => { try { ${code}; } catch {} }, 0, "impure")`), /impure/);
  }
  const afterwards = `try { host.callPure(() => null.a, 0, ""); } catch {} host.time()`;
  assert.equal(run(afterwards), String(TIME_US));
});

/** Declares `isolated`. An exception leaves its region as a string. */
const ISOLATED = "const isolated = host.isolator(String, (text) => Error(text));";

test("isolated function leaves nothing in memory, whether it returns or throws", () => {
  const code = `let count = 0; const cache = new Map(), pattern = /a/g;
    const change = (row) => { row.seen = Math.left = ++count; cache.set(count, 1); pattern.test("aa"); return count; };
    const row = {}, results = [isolated(change, row), isolated(() => isolated(change, row) + change(row))];
    try { isolated(() => { throw change(row); }); } catch (error) { results.push(error.message); }
    [results, count, cache.size, pattern.lastIndex, row, typeof Math.left]`;
  assert.equal(run(ISOLATED + code), '[[1,2,"1"],0,0,0,{},"undefined"]');
});

test("isolated function returns a copy of plain data, and throws for other results", () => {
  const values = String.raw`[undefined, null, true, -1, 0.5, 7n, 2n ** 64n, "", "\0\xff", "€", "x".repeat(1e5),
    "x".repeat(999) + "y".repeat(999), [], ["", "a", "x".repeat(1e4)], ["a", "€"], ["a", [1]], { a: 1n }]`;
  const code = `${values}.filter((value) => host.toJson(isolated((a, b) => b, 0, value)) !== host.toJson(value))`;
  assert.equal(run(ISOLATED + code), "[]");
  assert.equal(run(`${ISOLATED} [...isolated(() => Uint8Array.of(1, 2, 3).subarray(1))]`), "[2,3]");
  assert.match(run(`${ISOLATED} isolated(() => () => {})`), /^"Error: TypeError: /);
  // An exception that cannot be described ends the call, because the memory could not be rewound.
  assert.throws(() => run(`${ISOLATED} isolated(() => { throw Object.create(null); })`), /TypeError/);
});

test("random numbers, the time and the counts of changes go on after an isolated function", () => {
  const code = `const step = () => { host.advanceTime(); host.put("k", ""); host.emit("e"); return Math.random(); };
    const failing = () => { throw step(); };
    const results = [step(), isolated(step), isolated(() => isolated(step))];
    try { isolated(failing); } catch {}
    [results, step(), host.time(), host.changes]`;
  const unisolated = run(`const isolated = (work) => work(); ${code}`, 7, { effects: [] });
  assert.equal(run(ISOLATED + code, 7, { effects: [] }), unisolated);

  const LIVE = 16;
  /** @type {string[]} */
  const reads = [];
  run(`${ISOLATED} isolated(Date.now) - Date.now()`, 0, { flags: LIVE, reads });
  assert.deepEqual(reads, ["quorate.time\0"]);
});

test("journal keeps or undoes the writes and effects of an isolated function", () => {
  const before = `const large = "x".repeat(50000); host.put("a", large);
    const change = () => { host.put("a", "1"); host.put("b", "2"); host.emit("inner"); };
    const around = (work) => () => { host.emit("first"); try { isolated(work); } finally { host.emit("last"); } };`;
  const after = `[host.get("a") === large, host.get("b")]`;
  for (const [code, expected, ...expectedEffects] of [
    ["host.withJournal(around(change), true)", '[false,"2"]', "first", "inner", "last"],
    ["host.withJournal(around(change), false)", "[true,null]"],
    ["try { host.withJournal(around(() => { change(); null.a; }), true); } catch {}", "[true,null]"],
    ["host.withJournal(around(() => host.withJournal(change, false)), true)", "[true,null]", "first", "last"],
    ["isolated(() => host.withJournal(change, true))", '[false,"2"]', "inner"],
  ]) {
    /** @type {string[]} */
    const effects = [];
    assert.equal(run(`${ISOLATED} ${before} ${code}; ${after}`, 0, { effects }), expected, code);
    assert.deepEqual(effects, expectedEffects, code);
  }
});

test("isolated functions reuse the pages that an earlier one has added", () => {
  /** @type {number[]} */
  const sizes = [];
  run(`${ISOLATED} for (let i = 0; i < 5; i++) isolated(() => "x".repeat(3 << 20).length)`, 0, { sizes });
  assert.deepEqual(sizes, Array(5).fill(sizes[0]));
});

test("promise that an isolated function leaves behind fails the call", () => {
  assert.throws(() => run(`${ISOLATED} isolated(() => void Promise.reject(Error("no")))`), /has failed.*no/);
  for (const code of ["new Promise(() => {})", "queueMicrotask(() => {})"]) {
    assert.throws(() => run(`${ISOLATED} isolated(() => void ${code})`), /a module cannot wait/, code);
  }
  // The promise of the enclosing function is still pending when the region ends.
  assert.equal(run(`${ISOLATED} [1].forEach(async () => isolated(() => 1)); 1`), "1");
});

test("module has only its own exports, and builds repeat", () => {
  const names = WebAssembly.Module.exports(evaluator).map(({ name }) => name);
  assert.deepEqual(names, ["memory", "quorate_abi_v1", "quorate_isolated", "quorate_alloc", "quorate_apply"]);
  const source = "quorateHost.register({ manifest: {}, schema: {}, exports: {} });";
  assert.ok(build(source).equals(build(source)));
});

test("hashes of keys give the partitions of the golden cases", () => {
  const golden = new URL("../../tests/golden/partitions.json", import.meta.url);
  for (const { key, partitions } of JSON.parse(readFileSync(golden, "utf8"))) {
    const hash = Number(run(`host.hashKey(host.toUtf8(${JSON.stringify(key)}))`));
    assert.equal((hash % 64) + 1, partitions[64], key);
  }
});

// guest-sdk/src/ids.rs has the same cases.
test("the search for an id carries, and a UUID wraps around", () => {
  // `firstIdFrom` counts up, here in the radix 10 and then 16, until the hash of the id leaves 5 when divided by 64.
  assert.equal(run(`host.firstIdFrom("9999", 10, 64, 5)`), '"10056"');
  const uuid = run(`host.firstIdFrom("30313233-3435-4637-b839-ffffffffffff", 16, 64, 5)`);
  assert.equal(uuid, '"30313233-3435-4637-b839-000000000073"');
  assert.match(run(`host.firstIdFrom("1", 10, 64, 64)`), /RangeError/);
});

test("a module lists the bytecode of each line, except that of an exception", () => {
  const code = build(`const quorate_apply = (tag) => {
      if (tag > 1)
        throw new Error(String(tag));
      return String(tag);
    };
    quorateHost.register({ manifest: {}, schema: {}, exports: { quorate_apply } });`);
  const module = new WebAssembly.Module(new Uint8Array(code));
  const [section] = WebAssembly.Module.customSections(module, "quorate_lines");
  assert.deepEqual(Object.keys(JSON.parse(Buffer.from(section).toString())["src/a.ts"]), ["12", "14"]);
});
