// The state before or after a step, as a rule reads it.

import { ReadContext } from "../context.ts";
import { type Bytes, host } from "../runtime.ts";
import type { Item } from "../store/item.ts";
import type { Job } from "../store/jobs/job.ts";
import type { JobList } from "../store/jobs/job-list.ts";
import type { Keyed } from "../store/keyed.ts";
import type { StoredMap } from "../store/map.ts";
import { Range } from "../store/range.ts";

/** The selector of the state whose `read` is running. */
let current: Bytes | undefined;

/** All lists are in the order of the keys. */
export class State {
  /** Reading this key makes the simulator show this state. */
  readonly #selector: Bytes;

  constructor(name: "before" | "after") {
    this.#selector = `quorate.${name}\0`;
  }

  /** Reads as an invariant does, for example through an index: `read((cx) => seats.byRow.keys(cx, 7).toArray())`. */
  read<T>(read: (cx: ReadContext) => T): T {
    const outer = current;
    current = this.#selector;
    host.has(current);
    try {
      const result = read(new ReadContext());
      // A range reads its rows later, when the other state may be selected.
      if (result instanceof Range) throw new TypeError("call `toArray` on a range inside `read`");
      return result;
    } finally {
      current = outer;
      if (outer !== undefined) host.has(outer);
    }
  }

  /** Returns the value of an item, or a row of a map or table. */
  get<V>(item: Item<V>): V | undefined;
  get<K, V>(map: StoredMap<K, V>, key: NoInfer<K>): V | undefined;
  get(collection: { get(cx: ReadContext, key: unknown): unknown }, key?: unknown): unknown {
    return this.read((cx) => collection.get(cx, key));
  }

  has<K>(collection: Keyed<K>, key: NoInfer<K>): boolean {
    return this.read((cx) => collection.has(cx, key));
  }

  keys<K>(collection: Keyed<K>): K[] {
    return this.read((cx) => collection.keys(cx).toArray());
  }

  entries<K, V>(map: StoredMap<K, V>): [K, V][] {
    return this.read((cx) => map.entries(cx).toArray());
  }

  values<K, V>(map: StoredMap<K, V>): V[] {
    return this.read((cx) => map.values(cx).toArray());
  }

  /** Returns the jobs that are neither finished nor cancelled. */
  jobs<J>(jobs: JobList<J>): Job<J>[] {
    return this.read((cx) => jobs.after(cx).toArray());
  }

  /** Returns true if the session has begun and not ended. */
  hasSession(session: string): boolean {
    return this.read((cx) => cx.hasSession(session));
  }
}
