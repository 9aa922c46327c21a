// Finds two mistakes with ids that only the rows show (specified in guest-sdk/src/split/mistaken_ids.rs).

import { hashOf } from "../place.ts";
import { registry } from "../registry.ts";
import { type Bytes, host } from "../runtime.ts";
import { KEY_BYTES_MAX } from "../store/store.ts";
import { FollowedRow, noOwner, type OwnedKeys } from "./declarations.ts";
import type { IdOf } from "./forwards.ts";
import { follow, Origin, ownerOfEntry, partitionKeyIn } from "./owners.ts";

/** Two ids of each type, so that one of them differs from any given id. */
const SAMPLE_IDS = [
  1,
  2,
  "1",
  "2",
  "00000000-0000-4000-8000-000000000001",
  "00000000-0000-4000-8000-000000000002",
];

/** What the module's functions and messages say about their partition keys. The library sets it when the module starts. */
export const calls = {
  /** The values of their options `idOf`. With `null`, an owner that equals an id may be such a key, like a customer number. */
  idOf: new Set<IdOf>(),
  /** True if a function has the user as its partition key. Any string may then be a user. */
  hasUserKeys: false,
};

export class MistakenIds {
  /** The number of partitions after the split. */
  readonly #count: number;
  /** The collections whose keys are ids, or which a function names with `idOf`. */
  readonly #collections: OwnedKeys[];

  constructor(count: number) {
    this.#count = count;
    this.#collections = registry.owned
      .filter((owned) => "keys" in owned)
      .filter(({ kind, name, hasIds }) => kind === "rows" && (hasIds || calls.idOf.has(name)));
  }

  /**
   * Throws if `owner` is the id of a row that goes to the other half, and no call has it as an ordinary partition key.
   * For the owner of a row, `collection` is the name of that row's collection.
   */
  checkOwner(owner: unknown, collection?: string): void {
    if (owner instanceof FollowedRow || calls.idOf.has(null)) return;
    const isInteger = typeof owner !== "string";
    if (calls.hasUserKeys && !isInteger) return;
    const separated = [];
    for (const rows of this.#collections) {
      if ((rows.partitionKeyType === "integer") !== isInteger) continue;
      // Calls for this collection go by the hash of the key, as the entry does.
      if (!rows.hasIds) return;
      const key = rows.keyOf(owner);
      if (key === undefined || rows.keys.encode(key).length > KEY_BYTES_MAX) continue;
      const { hash, origin } = follow(new FollowedRow(rows.name, key));
      if (hash === undefined || origin !== Origin.row) continue;
      const isBesideEntry = hash % this.#count === hashOf(host.toUtf8(`${owner}`)) % this.#count;
      if (isBesideEntry && calls.idOf.has(rows.name)) return;
      if (!isBesideEntry && collection !== rows.name) separated.push(rows.name);
    }
    if (separated.length === 0) return;
    throw noOwner(
      `its owner ${owner} is an id of ${separated.join(" or ")}, whose row goes to the other partition: return \`ownerOf\`, or, if the owner is no id, give a function with such a key \`idOf: null\``,
    );
  }

  /** Throws if a function names `rows` with `idOf`, although they follow other rows with the same ids. */
  checkRow(rows: OwnedKeys, key: unknown, value: Bytes, owner: unknown): void {
    if (!rows.hasIds || !calls.idOf.has(rows.name)) return;
    const followed = this.#followedBySameId(rows, key, owner);
    if (followed === undefined) return;
    // Invoice 7 may belong to order 7 by chance. It does not if its owner changes with its id.
    const otherKey = SAMPLE_IDS.map(rows.keyOf).find((id) => id !== undefined && `${id}` !== `${key}`);
    if (otherKey === undefined) return;
    if (this.#followedBySameId(rows, otherKey, ownerOfEntry(rows, otherKey, value)) === undefined) return;
    throw noOwner(
      `it has the id of the row of ${followed} that it follows, so calls would miss such rows that are added later: name ${followed} instead of ${rows.name} with \`idOf\`, and deploy with \`--break-clients\``,
    );
  }

  /** Returns the collection of the row that `owner` follows, if that row has the same id as the one under `key`. */
  #followedBySameId(rows: OwnedKeys, key: unknown, owner: unknown): string | undefined {
    if (!(owner instanceof FollowedRow)) return undefined;
    const followed = this.#collections.find(({ name, hasIds }) => hasIds && name === owner.collection);
    const isSame = followed && partitionKeyIn(followed, owner.key) === partitionKeyIn(rows, key);
    return isSame ? followed.name : undefined;
  }
}
