// Application errors: the exceptions with which a module refuses a command or query.

import { declare, registry } from "./registry.ts";
import { type Bytes, host } from "./runtime.ts";
import { BAD, wrongType } from "./types/mismatch.ts";
import { type Fields, type ObjectOf, object } from "./types/object.ts";
import type { Type } from "./types/type.ts";

/** The codes from here on belong to the library. */
const RESERVED = 0xffff_0000;

/**
 * An application error. All changes of the operation are dropped, and the client gets the code and the
 * message. Any other exception is a bug, and ends the operation with the trap `panicked`.
 *
 * `defineError` makes errors that also have a name and fields.
 */
export class Refusal extends Error {
  /** A command, query or cursor cannot be decoded. */
  static readonly MALFORMED_PAYLOAD = 0xffff_0001;
  /** A stored key or value cannot be decoded. Its type has changed without a migration. */
  static readonly MALFORMED_STATE = 0xffff_0002;
  /** The amount of a row for the sum of an index is not an integer of 64 bits. */
  static readonly NOT_ENCODABLE = 0xffff_0003;
  /** An encoded key has more than 1,024 bytes. */
  static readonly KEY_TOO_LONG = 0xffff_0004;
  /** A value has more than 1 MiB or 100 levels of nesting, or a job or message more than 128 KiB. */
  static readonly VALUE_TOO_LARGE = 0xffff_0005;
  /** The module does not have this migration. */
  static readonly NO_MIGRATION = 0xffff_0006;
  /** A sequence has no more numbers. */
  static readonly SEQUENCE_EXHAUSTED = 0xffff_0007;
  /** The command needs a session, and its sender has none. */
  static readonly NO_SESSION = 0xffff_0008;
  /** Another row has the same field in a unique index. */
  static readonly NOT_UNIQUE = 0xffff_0009;
  /** The session does not have this job, perhaps not any more. */
  static readonly NOT_ASSIGNED = 0xffff_000a;
  /** The capability of a job has no value, or more than 256 bytes. */
  static readonly INVALID_CAPABILITY = 0xffff_000b;
  /** The user may not do this. The HTTP API answers with status 403. */
  static readonly FORBIDDEN = 0xffff_000c;
  /** `patch` has found no row with this key. */
  static readonly NO_ROW = 0xffff_000d;
  /** The key of a command or query belongs to another partition, which the message names. */
  static readonly WRONG_PARTITION = 0xffff_000e;
  /** Too many messages of an outbox wait for their receiver. */
  static readonly OUTBOX_FULL = 0xffff_000f;
  /** An operator has returned the message to its sender. It had no effect on the receiver. */
  static readonly RETURNED = 0xffff_0010;
  /** The cluster is not the expected partition, or has data that cannot become a partition. */
  static readonly WRONG_PLACE = 0xffff_0011;
  /** An operator's command does not fit the state of the messages between two partitions. */
  static readonly WRONG_PAIR_STATE = 0xffff_0012;
  /** The new module needs the background work on a table to finish first. A deployment waits for that by itself. */
  static readonly WORK_PENDING = 0xffff_0013;
  /** An operator's correction has found a row or job that is not as the operator has seen it. */
  static readonly VALUE_CHANGED = 0xffff_0015;
  /** The key of a call is the id of a row that a split has moved. The field `hash` selects its partition. */
  static readonly MOVED = 0xffff_0018;
  /** The module cannot be split, because it does not say where all its data goes. */
  static readonly NO_OWNER = 0xffff_0019;
  /** The service is being split, and the command had no effect. Send it again. */
  static readonly FROZEN = 0xffff_001a;
  /** A feed has trimmed events that follow the consumer's position. */
  static readonly FEED_TRIMMED = 0xffff_001c;
  /** A feed has never had the consumer's position, for example because the cluster was restored. */
  static readonly FEED_OTHER_HISTORY = 0xffff_001d;

  readonly code: number;

  /** Clients decide by the code, so never change its meaning. Your own codes are below 0xffff0000. */
  constructor(code: number, message: string) {
    super(message);
    // `>>> 0` changes every number that is not an unsigned integer of 32 bits.
    if (code !== code >>> 0) throw new RangeError(`the code of an error has 32 bits, but is ${code}`);
    this.code = code;
  }
}

Refusal.prototype.name = "Refusal";

/** An error of `defineError`. Its `name` is the one that clients see. */
export class NamedRefusal<F> extends Refusal {
  readonly fields: F;
  /** The fields as they were at the `throw`, for `host.toJson`. */
  readonly #json: unknown;

  constructor(name: string, code: number, message: string, fields: F, json: unknown) {
    super(code, message);
    this.name = name;
    this.fields = fields;
    this.#json = json;
  }

  /** Returns the JSON for a client (docs/internals/module-abi.md, "Outcome"). */
  payload(): { error: string; message: string; fields: unknown } {
    return { error: this.name, message: this.message.toWellFormed(), fields: this.#json };
  }
}

export interface ErrorDefinition<F extends Fields> {
  /** Clients decide by the code, so never change its meaning. */
  code: number;
  /** A comment for generated clients. */
  description?: string;
  fields?: F;
  message: string | ((fields: ObjectOf<F>) => string);
}

/** Any result of `defineError`. */
export type ErrorClass = (new (
  fields: never,
) => Refusal) & {
  readonly definition: { name: string; code: number; description: string | undefined; fields: Type<unknown> };
};

export type DefinedError<T> = new (...fields: keyof T extends never ? [] : [fields: T]) => NamedRefusal<T>;

/**
 * Defines an error with a name and fields. Generated clients get a class for it.
 *
 * ```ts
 * const SoldOut = defineError("sold-out", {
 *   code: 1,
 *   fields: { left: t.uint() },
 *   message: ({ left }) => `only ${left} are left`,
 * });
 * throw new SoldOut({ left: 2 });
 * ```
 */
export function defineError<F extends Fields = Record<never, never>>(
  name: string,
  { code, description, fields, message }: ErrorDefinition<F>,
): DefinedError<ObjectOf<F>> {
  if (!/^[a-z][a-z0-9-]*$/.test(name)) throw new TypeError(`name the error "${name}" like "sold-out"`);
  if (code !== code >>> 0 || code >= RESERVED) {
    throw new RangeError(`the code of the error ${name} must be an integer from 0 to ${RESERVED - 1}`);
  }
  const type = object(fields ?? {});
  class Defined extends NamedRefusal<ObjectOf<F>> {
    static readonly definition = { name, code, description, fields: type };

    constructor(values = {} as ObjectOf<F>) {
      const json = type.write(values);
      if (json === BAD) throw wrongType(`the error ${name}`);
      super(name, code, typeof message === "string" ? message : message(values), values, json);
    }
  }
  return declare(registry.errors, Defined, "an error") as DefinedError<ObjectOf<F>>;
}

/**
 * Rebuilds an error of `defineError` with its class, from the payload that a client gets. `parse` returns the JSON of that
 * payload. The result is `undefined` for any other error.
 */
export function namedRefusal(
  errors: readonly ErrorClass[],
  code: number,
  payload: string,
  parse: (payload: string) => unknown,
): Refusal | undefined {
  const Defined = errors.findLast(({ definition }) => definition.code === code);
  if (!Defined) return undefined;
  // The payload is JSON with the name and the fields. From a hook such as `sessionCreated`, it is only the message.
  if (!payload.startsWith(`{"error":"${Defined.definition.name}",`)) {
    const refusal = Object.assign(new Refusal(code, payload), { name: Defined.definition.name });
    return Object.setPrototypeOf(refusal, Defined.prototype);
  }
  const json = parse(payload) as { message: string; fields: unknown };
  const fields = Defined.definition.fields.read(json.fields);
  if (fields === BAD) return undefined;
  return Object.assign(Reflect.construct(Defined, [fields]) as Refusal, { message: json.message });
}

export function malformedPayload(what: string, reason: string): Refusal {
  return new Refusal(Refusal.MALFORMED_PAYLOAD, `malformed ${what}: ${reason}`);
}

export function malformedState(collection: string, reason: string): Refusal {
  return new Refusal(Refusal.MALFORMED_STATE, `malformed state in "${collection}": ${reason}`);
}

/** The author's function for an index or a row upgrade has failed at a stored row. */
export class FunctionFailed extends Refusal {
  constructor(message: string) {
    super(Refusal.MALFORMED_STATE, message);
  }
}

/** Returns the refusal that `work` throws, if any. */
export function refusalOf(work: () => unknown): Refusal | undefined {
  try {
    work();
    return undefined;
  } catch (error) {
    if (error instanceof Refusal) return error;
    throw error;
  }
}

/**
 * Returns the outcome for a refusal, and throws any other error again. A client gets the name and the fields of an
 * error as JSON. A node gets only the message, because it shows errors as text.
 *
 * The *outcome* is the result of a call for the node: the byte 1 for a refusal, the code, and that payload.
 */
export function refused(error: unknown, isForClient: boolean): Bytes {
  if (!(error instanceof Refusal)) throw error;
  const payload =
    isForClient && error instanceof NamedRefusal
      ? host.toJson(error.payload())
      : host.toUtf8(error.message.toWellFormed());
  return `\x01${host.toLittleEndian(error.code, 4)}${payload}`;
}
