// The functions that the runtime (QuickJS and the C code in ../runtime/src/) gives to the library. They follow
// docs/internals/module-abi.md.
//
// A node calls a module with an *input*. It begins with a *header*, which has the time, the log position, a random
// seed, the session, and a *tag* for the kind of call. The module returns an *outcome*, whose first byte is 0 for a
// success.

/**
 * A string with one character, 0 to 255, for each byte. QuickJS stores it as bytes, so `+`, `slice`,
 * `startsWith` and `<` are fast, and `<` is the order of the store. A function that gets a larger character
 * throws a TypeError.
 */
type QuorateBytes = string;

/** The exports that a module can have. Every module has `quorate_apply`. */
type QuorateExport =
  | "quorate_apply"
  | "quorate_init"
  | "quorate_query"
  | "quorate_migrate"
  | "quorate_migrate_down"
  | "quorate_check_data"
  | "quorate_payload_from_json"
  | "quorate_payload_to_json"
  | "_quorate_prepare"
  | "_quorate_user_command"
  | "_quorate_user_query";

/**
 * Handles the calls of an export, and returns the whole outcome, such as `"\0" + host.toJson(response)`.
 * `tag` is the tag of the header, or the kind of payload for the two exports `quorate_payload_*_json`.
 *
 * An exception, or a promise that is left rejected or pending, ends the call with the trap `panicked`.
 */
type QuorateHandler = (tag: number) => QuorateBytes;

/**
 * Describes a type for the functions that end in `As`. The runtime trusts it. `sdk/types/shape.ts` makes it,
 * and explains the kinds.
 */
type QuorateShape = readonly [kind: number, ...parts: unknown[]];

/**
 * Lets the runtime leave a single field of a row to the library. The shape of the row must be that of an object, and a
 * *position* counts its fields. The runtime trusts these rules. If a function throws, the runtime gives up on the row.
 */
type QuorateFieldRules = readonly [
  /** The position for each name in JSON, and for each alias. A field with any other name is skipped. */
  positions: Readonly<Record<string, number>>,
  /** Converts parsed JSON, or `undefined` for an absent field. Must not use the store. Returns a symbol to give up. */
  read: (position: number, json: unknown) => unknown,
  /** Returns the JSON of a value, or `undefined` to give up. */
  encode: (position: number, value: unknown) => QuorateBytes | undefined,
];

/**
 * The operations that `shortcut` can run in C, with their parameters: `get(cx, key)`, `set(cx, key, value)`,
 * `append(sequenceKey, row)`, `encodeKey(key)`, `load(storedKey)`, `encode(value)` and `decode(bytes)`.
 */
type QuorateOperation = "get" | "set" | "append" | "encodeKey" | "load" | "encode" | "decode";

/**
 * The progress of a scan in `[start, end)`, which the runtime changes in place. `flags` are those of `scan`, and
 * `keyEnd` is that of the span. The items after it are the runtime's own, and begin with these values.
 */
type QuorateCursor = [
  start: QuorateBytes,
  end: QuorateBytes,
  flags: number,
  firstBatch: number,
  keyEnd: number | undefined,
  ...state: ["", 0, 0, 0],
];

/** Says how `readRange` turns an entry into an item: the key of a row, its value, or both in an array. */
type QuorateSource = readonly [
  /** Stands for an item that is left out. */
  skipped: symbol,
  /** Returns the item for a row on which the runtime gives up. */
  decode: (key: QuorateBytes, value: QuorateBytes) => unknown,
  rowPrefix: QuorateBytes,
  /** Only if the items have the key. */
  key: QuorateShape | undefined,
  /** Only if the items have the value. Its function should be a shortcut. */
  values: { readonly decode: (value: QuorateBytes) => unknown } | undefined,
  // The last three are only for an index.
  indexPrefix: QuorateBytes | undefined,
  field: QuorateShape | undefined,
  /** Returns the row for an entry on which the runtime gives up. */
  rowOf: ((entry: QuorateBytes, keyEnd: number | undefined) => [QuorateBytes, QuorateBytes]) | undefined,
];

/**
 * `readRange` appends the stored key of each item's entry to `keys`, and counts the other three down. It ends after the
 * entry that uses one of them up. The size of an entry is that of its key and of its row's value.
 */
type QuoratePageLimits = [keys: QuorateBytes[], bytes: number, skips: number, skippedBytes: number];

/** Returns `work(first, second)`, and then rewinds the memory. `isolator` has the details. */
type QuorateIsolated = <R, A = undefined, B = undefined>(
  work: (first: A, second: B) => R,
  first?: A,
  second?: B,
) => R;

interface QuorateRegistration {
  /** The section `quorate_manifest`. */
  manifest: object;
  /** The section `quorate_schema`, without `name` and `version`. */
  schema: object;
  /** The module gets exactly these exports. */
  exports: Partial<Record<QuorateExport, QuorateHandler>>;
  /**
   * For each subject, an array, the build writes 16 bytes to `output`: a hash of all that it reaches, or zeros in doubt.
   * For `["outline", function]`, the hash covers only the author's code.
   * For `["formula", function, answer]`, it sets the byte `answer` instead if the function needs no region.
   */
  fingerprints?: [output: Uint8Array, ...subjects: unknown[]];
}

/**
 * No function uses `this`. The input, the header, random numbers and the store exist only during a call:
 * top-level code that uses them ends the build.
 */
interface QuorateHost {
  /** Declares the module. Top-level code calls this once. */
  register(module: QuorateRegistration): void;

  // Reading a part of the input. Offsets count from the end of the header. The input of `quorate_payload_*_json` begins
  // with the kind of payload instead of a header, and offset 0 comes after that. Without a length, a part reaches to
  // the end of the input. A part outside of the input is a RangeError.

  input(offset: number, length?: number): QuorateBytes;
  /** The same as `fromJson(input(offset, length))`, without a copy. */
  inputJson(offset: number, length?: number): unknown;

  // The header.

  /** Replicated time in microseconds. `Date.now()` is the same in milliseconds. */
  time(): number;
  /** Adds a microsecond to the time of this call, for the next handler of a batch of messages. */
  advanceTime(): void;
  /** The index of the log entry. */
  index(): number;
  /**
   * Returns the *origin* of the call: its time, its log index and the state of its random generator, in 8, 8 and 16
   * bytes. Replaces these with `origin`, if there is one.
   */
  swapOrigin(origin?: QuorateBytes): QuorateBytes;
  /** The position of the operation in its log entry. */
  position(): number;
  /** The lower 32 bits of the header's flags. The lowest bit is set while a split has frozen the cluster. */
  flags(): number;
  /** The 16 bytes of the session, if the call has one. */
  session(): QuorateBytes | undefined;
  /** The same bytes as `Random::fill` in Rust. `Math.random()` takes its numbers from this generator too. */
  randomBytes(length: number): QuorateBytes;
  /**
   * Returns `work(argument)`, for a function that must depend only on its argument, such as that of an index. If it
   * uses the header, random numbers or the store, the module's call ends with a trap whose text is `message`.
   */
  callPure<A, R>(work: (argument: A) => R, argument: A, message: string): R;
  /**
   * Returns a function that runs `work`, and then puts the whole memory back to where it was. Writes, effects, log
   * lines, the time and the state of the random generator stay, and an enclosing `withJournal` can still undo the writes
   * and effects. At most four of these calls can nest.
   *
   * The caller gets a copy of the result, which must be plain data: primitives, arrays, objects without getters, and
   * typed arrays. If `work` throws, `describe` turns the exception into such data before the rewind, and the caller gets
   * the exception that `revive` makes from it. A promise that `work` leaves rejected or pending ends the module's call.
   */
  isolator<D>(describe: (error: unknown) => D, revive: (description: D) => unknown): QuorateIsolated;

  // The functions of the node: the store, sessions, effects and the log.

  get(key: QuorateBytes): QuorateBytes | undefined;
  /** The same as `fromJson(get(key))`, but `undefined` if there is no such key. */
  getJson(key: QuorateBytes): unknown;
  has(key: QuorateBytes): boolean;
  put(key: QuorateBytes, value: QuorateBytes): void;
  /** The same as `put(key, toJson(value))`. */
  putJson(key: QuorateBytes, value: unknown): void;
  delete(key: QuorateBytes): void;
  /** Deletes up to `limit` keys in `[start, end)`, and returns their number. */
  deleteRange(start: QuorateBytes, end: QuorateBytes, limit: number): number;
  /**
   * Returns `[key, value, key, value, ...]`. Flag 1 goes backwards, and flag 2 leaves the values empty.
   * It may return fewer than `limit` entries although there are more. Only an empty array means the end.
   */
  scan(start: QuorateBytes, end: QuorateBytes, flags: number, limit: number): QuorateBytes[];
  /** Asks the node whether this step has done its share of work. Traps unless bit 1 of `flags()` is set. */
  isStepSpent(): boolean;
  /** Returns the name of the authenticated client that owns a session. */
  sessionClient(session: QuorateBytes): string | undefined;
  /** Folds each character of a text by a table of runs, which sdk/store/search/words.ts explains. */
  foldText(text: string, firstCodes: Uint32Array, offsets: Uint16Array, texts: string): string;
  /** Emits an encoded *effect*: a request to clients, a change of a timer, or the closing of a session. */
  emit(effect: QuorateBytes): void;
  /**
   * Calls `change`, and undoes its writes and effects if it throws. If `keepsSuccess` is false, they are undone in any
   * case. Each write costs an additional read. Effects are held back until the outermost `withJournal` ends.
   */
  withJournal(change: () => void, keepsSuccess: boolean): void;
  /** Counts writes and effects. Only a difference within one operation means something. */
  readonly changes: { readonly writes: number; readonly effects: number };
  /**
   * Logs `text` at a level from 1 (error) to 5 (trace). While the module is being built, the build prints it. Positions
   * in the bundled JavaScript, such as those in `error.stack`, are replaced by positions in the source files.
   */
  log(level: number, text: string): void;

  // Conversions.

  /** Encodes UTF-8. Half of a surrogate pair is a TypeError. */
  toUtf8(text: string): QuorateBytes;
  /** Decodes UTF-8. Invalid bytes are a TypeError. */
  fromUtf8(bytes: QuorateBytes): string;
  /**
   * Encodes JSON in UTF-8, with the escapes of serde_json. It differs from `JSON.stringify`:
   * - A bigint becomes a JSON number. Fields keep the order of their creation, even those like "1".
   * - NaN, infinity, half of a surrogate pair and more than 127 levels are a TypeError. So are functions,
   *   symbols, getters, a bigint of over 310 characters, and objects such as Map and Date.
   *   `toJSON` is not called.
   *
   * Fields with the value `undefined` are left out, and elsewhere it becomes `null`. `JSON.rawJSON` works.
   */
  toJson(value: unknown): QuorateBytes;
  /** The same as `toJson`, but `undefined` if the JSON has more than `levels` levels. */
  toJsonWithin(value: unknown, levels: number): QuorateBytes | undefined;
  /** Decodes JSON. An integer beyond ±(2^53 - 1) becomes a bigint. Invalid JSON is a SyntaxError. */
  fromJson(json: QuorateBytes): unknown;
  /** Encodes an unsigned integer of 1 to 8 bytes, little-endian. One that does not fit is a RangeError. */
  toLittleEndian(value: number | bigint, width: number): QuorateBytes;
  /** Decodes an unsigned integer of 1 to 8 bytes. It is a bigint only beyond 2^53 - 1. */
  fromLittleEndian(bytes: QuorateBytes, offset: number, width: number): number | bigint;

  // Keys, as in guest-sdk/src/store/key.rs.

  /** Encodes a string: UTF-8, with `00 ff` for each `00`, and `00 01` at the end. */
  toStringKey(text: string): QuorateBytes;
  /** Encodes an integer of 1 to 8 bytes. A fraction, or a value that does not fit, is a RangeError. */
  toIntegerKey(value: number | bigint, width: number, isSigned: boolean): QuorateBytes;
  /** Decodes an integer of 1 to 8 bytes. It is a bigint only beyond ±(2^53 - 1). */
  fromIntegerKey(bytes: QuorateBytes, offset: number, width: number, isSigned: boolean): number | bigint;

  /** Returns the hash of a partition key in UTF-8, as an unsigned number of 32 bits. */
  hashKey(key: QuorateBytes): number;
  /**
   * Counts up from `start`, and returns the first id whose hash as a partition key leaves this remainder. `start` is
   * the digits of a number with the radix 10, or a UUID in lower case with the radix 16.
   */
  firstIdFrom(start: string, radix: 10 | 16, divisor: number, remainder: number): string;

  // Fast conversions of values with a known type. They handle only the usual cases. For an unusual or invalid value,
  // they give up: they return the argument `otherwise`, or `undefined` if they have no such argument. The library then
  // converts the value itself.

  /** Returns `prefix` and the JSON, if they have at most 1 MiB. */
  toJsonAs(shape: QuorateShape, value: unknown, prefix: QuorateBytes): QuorateBytes | undefined;
  fromJsonAs(shape: QuorateShape, json: QuorateBytes, otherwise: unknown): unknown;
  /** Reads a value from the store. Returns `undefined` if there is no such key. */
  getAs(shape: QuorateShape, key: QuorateBytes, otherwise: unknown): unknown;
  /**
   * Reads a command or query `{"name":args}` from the input, and looks up the name in `byName`. Returns the `callee`
   * found there, and the decoded arguments. If `hasFields` is true, `"name"` alone is short for `{"name":{}}`.
   */
  inputCall<F>(
    byName: Record<string, readonly [callee: F, args: QuorateShape, hasFields: boolean] | undefined>,
    offset: number,
  ): [callee: F, args: unknown] | undefined;
  /** Returns `prefix` and the key, if they have at most 1,024 bytes. */
  toKeyAs(shape: QuorateShape, value: unknown, prefix: QuorateBytes): QuorateBytes | undefined;
  /** Returns the entry of an index, of any length: `prefix`, the field as a key, and `rowKey` from `offset` on. */
  toEntryAs(
    shape: QuorateShape,
    field: unknown,
    prefix: QuorateBytes,
    rowKey: QuorateBytes,
    offset: number,
  ): QuorateBytes | undefined;
  /** Decodes a key that reaches from `offset` to the end of `bytes`. */
  fromKeyAs(shape: QuorateShape, bytes: QuorateBytes, offset: number): unknown;
  /** Returns the offset at which a valid key ends. The key begins at `offset`, and other bytes may follow it. */
  endOfKeyAs(shape: QuorateShape, bytes: QuorateBytes, offset: number): number | undefined;
  /**
   * Returns a faster replacement for `general`, the library's own implementation of `operation`. The replacement
   * handles the usual keys and values in C, and calls `general` for all others. A stored key is `prefix`, followed by a
   * key with the shape `key`. A stored value is JSON with the shape `value`, after any `valuePrefix`.
   */
  shortcut<F extends (...parameters: never[]) => unknown>(
    operation: QuorateOperation,
    prefix: QuorateBytes,
    key: QuorateShape,
    value: QuorateShape,
    general: F,
    rules?: QuorateFieldRules,
    valuePrefix?: QuorateBytes,
  ): F;
  /**
   * Makes later conversions with this shape quicker, and keeps the shape forever. `shortcut` does this by itself. The
   * results do not change.
   */
  plan(shape: QuorateShape): void;

  // Ranges, as in sdk/store/range.ts. The runtime trusts all arguments but `bounds`.

  /**
   * Returns a copy of `whole`, the span of a collection with keys of this shape, that is narrowed to the bounds. The
   * properties of `whole` must be exactly these, in this order. Returns `undefined` to give up.
   */
  spanOf<
    S extends { prefix: QuorateBytes; start: QuorateBytes; end: QuorateBytes; keyEnd?: number | undefined },
  >(whole: S, shape: QuorateShape, bounds: unknown): S | undefined;
  /** Returns the next entry of a cursor, if there is one. It sees the writes between its calls. */
  readEntry(cursor: QuorateCursor): [key: QuorateBytes, value: QuorateBytes] | undefined;
  /**
   * Returns the next `count` items of a cursor, or fewer if its entries or the `limits` end. `convert` gets each item,
   * and may replace it by the source's `skipped`. For an index, `seen` collects the stored keys of the rows, and a row
   * that it has already is skipped.
   */
  readRange(
    cursor: QuorateCursor,
    count: number,
    source: QuorateSource,
    convert: ((item: never) => unknown) | undefined,
    seen: Set<QuorateBytes> | undefined,
    limits: QuoratePageLimits | undefined,
  ): unknown[];

  // Indexes with totals, as in sdk/store/table/totals.ts. Take an index of orders by day that sums their prices. Each order
  // has an *entry*, a stored key that contains its day. The day is the *field*, and the price is the *amount*. The
  // *total* of a day has the number of its entries, and the sum of their amounts.

  /**
   * Deletes `oldEntry`, stores `newEntry` with its `amount`, and updates the totals of their fields. The stored keys of
   * the totals begin with `prefix`. The field of `newEntry` starts at the offset `fieldStart`, and is `fieldBytes`
   * long. Only older libraries pass `journal`, a list to which the key and its old value are added before each write.
   *
   * Returns false if it gives up, as it does for an integer of over 18 digits, or an unusual stored value. It may have
   * deleted `oldEntry` by then, but the totals always match the stored entries.
   */
  replaceEntry(
    prefix: QuorateBytes,
    fieldStart: number,
    oldEntry: QuorateBytes | undefined,
    newEntry: QuorateBytes | undefined,
    fieldBytes: number,
    amount: number | bigint,
    journal?: [key: QuorateBytes, old: QuorateBytes | undefined][],
  ): boolean;
}

/** This global exists only while top-level code runs. Copy it into a constant to use it during calls. */
declare const quorateHost: QuorateHost;
