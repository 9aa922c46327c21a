// An ordered set of keys.

import type { Context } from "../context.ts";
import { partitioning } from "../place.ts";
import { host } from "../runtime.ts";
import { declareOwnedKeys, type KeyOwnerOptions, type OwnedKeys } from "../split/declarations.ts";
import { checkRemoval, checkWrite } from "../split/placement.ts";
import type { KeyType } from "../types/type.ts";
import { checkEmpty, declareCollection } from "./collection.ts";
import { declareEditable, type EditOptions } from "./editable.ts";
import { Keyed } from "./keyed.ts";
import { declareStored } from "./migration/stored.ts";
import { put, remove } from "./store.ts";

export class StoredSet<K> extends Keyed<K> {
  readonly #owned: OwnedKeys;

  constructor(name: string, key: KeyType<K>, { owner }: KeyOwnerOptions<K> = {}) {
    super(name, key);
    // Register the set three times: for splits, which move each key to the partition of its `owner`, for the
    // description of the module's stored types, and for the check that decodes all stored entries.
    this.#owned = declareOwnedKeys({ kind: "rows", rule: owner, keys: this.storedKeys }, key);
    declareStored({ name, kind: "set", key });
    declareCollection({
      name,
      indexes: [],
      checkEntry: (stored, value) => {
        this.storedKeys.decode(stored);
        checkEmpty(name, value);
      },
    });
  }

  /** Returns false if the set has the key already. */
  add(_cx: Context, key: K): boolean {
    const stored = this.storedKeys.encode(key);
    if (host.has(stored)) return false;
    if (partitioning.hasStrictKeys && !partitioning.isAlone) checkWrite(this.#owned, key);
    put(stored, "");
    return true;
  }

  /** Returns false if the set does not have the key. */
  delete(_cx: Context, key: K): boolean {
    const stored = this.storedKeys.encode(key);
    if (partitioning.hasStrictKeys && !partitioning.isAlone) checkRemoval(this.#owned, key);
    if (!host.has(stored)) return false;
    remove(stored);
    return true;
  }
}

/** Declares an ordered set of keys. */
export function set<K>(
  name: string,
  key: KeyType<K>,
  options?: EditOptions & KeyOwnerOptions<NoInfer<K>>,
): StoredSet<K> {
  const declared = new StoredSet(name, key, options);
  // An operator's corrections, such as `quorate data set`, change the set through these functions.
  const rows = {
    set: (cx: Context, member: K) => declared.add(cx, member),
    delete: (cx: Context, member: K) => declared.delete(cx, member),
  };
  declareEditable({ name, options, rows });
  return declared;
}
