// `t`, with which an author describes arguments, results and stored data: `t.object({ name: t.string() })`.
// A `KeyType` can also be the key of a collection.

import { date } from "./calendar.ts";
import { array, type Json, json, record, recursive, type TupleType, tuple } from "./containers.ts";
import { bigInteger, float, integer, type Limits, timestamp } from "./numbers.ts";
import { type Fields, type ObjectOf, object, type RequiredFields, type RequiredNames } from "./object.ts";
import { boolean, bytes, nothing, oneOfStrings, string, uuid } from "./scalars.ts";
import { type AnyType, type Infer, type KeyType, Type } from "./type.ts";
import { union } from "./union.ts";

/** A part of a list. */
export interface Page<T> {
  items: T[];
  /** The cursor with which to ask for the next page. The last page has none. */
  next: string | null;
}

/** A part of a feed. */
export interface FeedPage<E> {
  events: FeedEvent<E>[];
  /** The position after which the next page begins. It equals the argument `after` if no newer event exists. */
  next: string;
}

export interface FeedEvent<E> {
  /** Pass this as `after` to continue behind this event. */
  position: string;
  event: E;
}

function feedPage<E>(event: AnyType<E>): Type<FeedPage<E>> {
  const positioned = object({
    position: string.describe("Pass this as `after` to continue behind this event."),
    event: event.describe("The event, as the module has appended it."),
  }).describe("An event of a feed.");
  const page = object({
    events: array(positioned).describe("The events of this page, in order."),
    next: string.describe(
      "The position after which the next page begins. It equals the argument `after` if no newer event exists.",
    ),
  }).describe("A part of a feed.");
  // The extra keyword tells generators and the CLI that consumers can follow the query.
  const schema: typeof page.schema = (definitions) => ({ ...page.schema(definitions), "x-feed": true });
  return new Type({ ...page, schema }) as Type<FeedPage<E>>;
}

declare const idName: unique symbol;

/** The type of `t.id(name)`. A plain `T` fits it, but an id with a different name does not. */
export type Id<Name extends string, T = number> = T & { readonly [idName]?: Name };

function id<Name extends string>(name: Name): KeyType<Id<Name>>;
function id<Name extends string, T extends number | bigint | string>(
  name: Name,
  type: KeyType<T>,
): KeyType<Id<Name, T>>;
function id(_name: string, type: KeyType<unknown> = integer(64, false)): KeyType<unknown> {
  return type;
}

export const t = {
  string: (): KeyType<string> => string,
  boolean: (): KeyType<boolean> => boolean,
  null: (): KeyType<null> => nothing,

  /** An integer up to ±(2^53 - 1). Rust reads it as `i64`. */
  int: (limits?: Limits): KeyType<number> => integer(64, true, limits),
  /** An integer from 0 to 2^53 - 1, such as the numbers of a sequence. Rust reads it as `u64`. */
  uint: (limits?: Limits): KeyType<number> => integer(64, false, limits),
  /** Any signed integer of 64 bits, as a bigint. In JSON, it is a number. */
  i64: (): KeyType<bigint> => bigInteger(true),
  /** Any unsigned integer of 64 bits, as a bigint. In JSON, it is a number. */
  u64: (): KeyType<bigint> => bigInteger(false),
  i8: (limits?: Limits): KeyType<number> => integer(8, true, limits),
  u8: (limits?: Limits): KeyType<number> => integer(8, false, limits),
  i16: (limits?: Limits): KeyType<number> => integer(16, true, limits),
  u16: (limits?: Limits): KeyType<number> => integer(16, false, limits),
  i32: (limits?: Limits): KeyType<number> => integer(32, true, limits),
  u32: (limits?: Limits): KeyType<number> => integer(32, false, limits),
  /** A finite floating-point number. */
  number: (): Type<number> => float,
  /**
   * The id of one kind of things: `t.id("customer")`. It is a `t.uint()`, or the given type, which tsc tells from the
   * ids with other names. The name is not stored, and clients do not see it.
   */
  id,

  /** Milliseconds since 1970, like `cx.time`. In JSON, it is microseconds, or text of RFC 3339. */
  timestamp: (): KeyType<number> => timestamp,
  /** A day without a time or a zone, such as "1957-03-09". */
  date: (): KeyType<string> => date,
  /** A UUID, such as `cx.uuid()` or `cx.session`. */
  uuid: (): KeyType<string> => uuid,
  /** In JSON, bytes are a string in base64. */
  bytes: (): KeyType<Uint8Array> => bytes,
  /** Exactly this string, such as the tag of a variant. */
  literal: <const S extends string>(value: S): KeyType<S> => oneOfStrings([value]),
  /** One of these strings. */
  enum: <const S extends [string, ...string[]]>(...values: S): KeyType<S[number]> => oneOfStrings(values),

  /**
   * An object with these fields. An argument or a write with another field is refused.
   */
  object: <F extends Fields>(fields: F): Type<ObjectOf<F>> & RequiredFields<RequiredNames<F>> =>
    object(fields),
  array: <T>(item: AnyType<T>): Type<T[]> => array(item),
  tuple: <D extends [AnyType, ...AnyType[]]>(...items: D): TupleType<D> => tuple(items),
  /** An object with any keys. */
  record: <T>(item: AnyType<T>): Type<Record<string, T>> => record(item),
  /** A value of one of these types. */
  union: <D extends [AnyType, ...AnyType[]]>(...variants: D): Type<Infer<D[number]>> => union(variants),
  /** A type that contains itself: `t.recursive<Tree>("Tree", (tree) => t.object({ children: t.array(tree) }))`. */
  recursive: <T>(name: string, describe: (self: Type<T>) => Type<T>): Type<T> => recursive(name, describe),
  /** Any JSON. An integer beyond 2^53 is a bigint. */
  json: (): Type<Json> => json,
  /** The result of `page` on a range. */
  page: <T>(item: AnyType<T>): Type<Page<T>> =>
    object({
      items: array(item).describe("The items of this page."),
      next: string
        .nullable()
        .describe("The cursor with which to ask for the next page. The last page has none."),
    }).describe("A part of a list."),
  /** The result of `read` on a feed. */
  feedPage,
};
