// An item: a collection with a single value. Other collections store a row under their prefix and the row's key. An
// item has no key (the type `nothing`), so its value is stored under the prefix alone.

import type { Context, ReadContext } from "../context.ts";
import { type Bytes, host } from "../runtime.ts";
import { declareOwnedItem, type ItemOwnerOptions } from "../split/declarations.ts";
import type { RequiredFields } from "../types/object.ts";
import { nothing } from "../types/scalars.ts";
import type { AnyType } from "../types/type.ts";
import { declareCollection, keysOf, type Values, valuesOf } from "./collection.ts";
import { declareEditable, type EditOptions } from "./editable.ts";
import type { Converted } from "./migration/converted.ts";
import { noteInput } from "./migration/inputs.ts";
import { declareStored } from "./migration/stored.ts";
import { convert, rename } from "./migration.ts";
import { put, remove } from "./store.ts";

export class Item<V> {
  readonly name: string;
  private readonly key: Bytes;
  private readonly values: Values<V>;

  /** `kind` is "sequence" if the item holds the last number of a sequence, which is a generator of ids. */
  constructor(name: string, type: AnyType<V>, kind: "item" | "sequence" = "item") {
    // Record the kind and the type, which a deployment compares with those of the active module.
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
  migrate<W>(cx: Context, old: AnyType<W>, toNew: (old: W) => Converted<V, this>): void {
    noteInput({ name: this.name, key: nothing, value: old });
    // A migration can take several steps. A *pass* converts some rows, and returns the key at which the next step
    // continues. With a single value, nothing is left after the first step.
    const pass = () => {
      const bytes = host.get(this.key);
      if (bytes !== undefined) this.set(cx, toNew(valuesOf(this.name, old).decode(bytes)) as V);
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
export function item<V, Required = never>(
  name: string,
  type: AnyType<V> & RequiredFields<Required>,
  options?: EditOptions & ItemOwnerOptions,
): Item<V> & RequiredFields<Required> {
  const declared = new Item(name, type);
  // An operator can correct the value, through the same functions as for a row. An item ignores the key.
  const rows = {
    set: (cx: Context, _key: unknown, value: V) => declared.set(cx, value),
    delete: (cx: Context) => declared.delete(cx),
  };
  declareEditable({ name, options, rows });
  // `owner` says where the value goes when a partition is split.
  declareOwnedItem(name, type, options?.owner);
  return declared;
}
