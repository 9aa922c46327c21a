// A single stored value, and a sequence of numbers.

import type { Context, ReadContext } from "../context.ts";
import { Refusal } from "../errors.ts";
import { type Bytes, host } from "../runtime.ts";
import { BAD } from "../types/mismatch.ts";
import { integer } from "../types/numbers.ts";
import { nothing } from "../types/scalars.ts";
import type { AnyType, KeyType } from "../types/type.ts";
import { declareCollection, keysOf, prefixOf, type Values, valuesOf } from "./collection.ts";
import { convert, rename } from "./migration.ts";
import { put, remove } from "./store.ts";
import { declareStored } from "./stored.ts";

export class Item<V> {
  readonly name: string;
  private readonly key: Bytes;
  private readonly values: Values<V>;

  constructor(name: string, type: AnyType<V>, kind: "item" | "sequence" = "item") {
    declareStored({ name, kind, key: nothing, value: type });
    const keys = keysOf(name, nothing);
    this.name = name;
    this.key = keys.prefix;
    this.values = valuesOf(name, type);
    declareCollection({
      name,
      indexes: [],
      checkEntry: (key, value) => {
        keys.decode(key);
        this.values.decode(value);
      },
    });
  }

  get(_cx: ReadContext): V | undefined {
    return this.values.load(this.key);
  }

  set(_cx: Context, value: V): void {
    put(this.key, this.values.encode(value));
  }

  delete(_cx: Context): void {
    remove(this.key);
  }

  /** In a migration: converts the value that another version stored with the type `old`. */
  migrate<W>(cx: Context, old: AnyType<W>, toNew: (old: W) => V): void {
    const pass = () => {
      const bytes = host.get(this.key);
      if (bytes !== undefined) this.set(cx, toNew(valuesOf(this.name, old).decode(bytes)));
      return undefined;
    };
    convert(this.name, [pass]);
  }

  /** In a migration: takes the value of the item that another version called `oldName`. */
  renameFrom(_cx: Context, oldName: string): void {
    rename(oldName, this.name);
  }
}

/** Declares a single stored value. */
export function item<V>(name: string, type: AnyType<V>): Item<V> {
  return new Item(name, type);
}

/** The numbers 1, 2, 3 and so on. The numbers of an operation that fails are used again. */
export class Sequence<N extends number | bigint> {
  private readonly type: KeyType<N>;
  private readonly item: Item<N>;
  private readonly key: Bytes;
  private readonly values: Values<N>;
  private readonly zero: N;

  constructor(name: string, type: KeyType<N>) {
    const zero = type.read(0);
    if (zero === BAD) throw new TypeError(`the type of the sequence ${name} must allow 0`);
    this.type = type;
    this.item = new Item(name, type, "sequence");
    this.key = prefixOf(name);
    this.values = valuesOf(name, type);
    this.zero = zero;
  }

  next(_cx: Context): N {
    let next = this.values.load(this.key) ?? this.zero;
    next++;
    const json = host.toJsonAs(this.type.shape, next, "");
    if (json === undefined)
      throw new Refusal(Refusal.SEQUENCE_EXHAUSTED, "every number of the sequence was given");
    put(this.key, json);
    return next;
  }

  /** Returns the last number that was used, or 0. */
  last(cx: ReadContext): N {
    return this.item.get(cx) ?? this.zero;
  }

  /** For `init` or a migration, if the numbers up to `last` are in use already. */
  continueAfter(cx: Context, last: N): void {
    this.item.set(cx, last);
  }

  /** In a migration: continues the sequence that another version called `oldName`. */
  renameFrom(cx: Context, oldName: string): void {
    this.item.renameFrom(cx, oldName);
  }
}

/** Declares a source of ids. They have the type `t.uint()`, unless you give another, such as `t.u64()`. */
export function sequence(name: string): Sequence<number>;
export function sequence<N extends number | bigint>(name: string, type: KeyType<N>): Sequence<N>;
export function sequence(name: string, type: KeyType<number | bigint> = integer(64, false)) {
  return new Sequence(name, type);
}
