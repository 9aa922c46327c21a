// An item: a collection with a single value. Its stored key is only the prefix of the collection.

import type { Context, ReadContext } from "../context.ts";
import { type Bytes, host } from "../runtime.ts";
import { declareOwnedItem, type ItemOwnerOptions } from "../split/declarations.ts";
import { nothing } from "../types/scalars.ts";
import type { AnyType } from "../types/type.ts";
import { declareCollection, keysOf, type Values, valuesOf } from "./collection.ts";
import { declareEditable, type EditOptions } from "./editable.ts";
import { convert, rename } from "./migration.ts";
import { put, remove } from "./store.ts";
import { declareStored } from "./stored.ts";

export class Item<V> {
  readonly name: string;
  private readonly key: Bytes;
  private readonly values: Values<V>;

  /** A sequence stores its last number in an item, and passes its own `kind` for the check before a deployment. */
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
    // One value needs one step, so this pass returns no key at which to continue (migration.ts).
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
export function item<V>(name: string, type: AnyType<V>, options?: EditOptions & ItemOwnerOptions): Item<V> {
  const declared = new Item(name, type);
  const rows = {
    set: (cx: Context, _key: unknown, value: V) => declared.set(cx, value),
    delete: (cx: Context) => declared.delete(cx),
  };
  declareEditable({ name, options, rows });
  declareOwnedItem(name, type, options?.owner);
  return declared;
}
