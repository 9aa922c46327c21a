// The state before or after a step, as a rule reads it.
//
// This process keeps one copy of a module's data for all rules. Before each check, the simulator sends the changes that
// turn the copy into the state before the step. The state after the step is that copy with the step's writes on top.

import { ReadContext } from "../context.ts";
import type { Bytes } from "../runtime.ts";
import type { Keys } from "../store/collection.ts";
import type { Item } from "../store/item.ts";
import type { Job } from "../store/jobs/job.ts";
import type { JobList } from "../store/jobs/job-list.ts";
import { idOf, type JobRecords } from "../store/jobs/job-records.ts";
import type { Keyed } from "../store/keyed.ts";
import type { StoredMap } from "../store/map.ts";
import { SimulationError } from "./failures.ts";
import { withStore } from "./host.ts";

/** A key and its new value in hexadecimal. The value is null for a deletion. */
export type Change = [key: string, value: string | null];

const cx = new ReadContext();
const copy = new Map<Bytes, Bytes>();
/** Counts the checks that have ended, after which the copy may show a different step. */
let endedChecks = 0;

export const fromHex = (hex: string): Bytes => Buffer.from(hex, "hex").toString("latin1");

/** Updates the copy, and runs `check`. The states that it creates can be read until it returns. */
export function withData<T>(changes: Change[], check: () => T): T {
  for (const [key, value] of changes) {
    if (value === null) copy.delete(fromHex(key));
    else copy.set(fromHex(key), fromHex(value));
  }
  try {
    return check();
  } finally {
    endedChecks++;
  }
}

/** Reads the module's collections, which the test imports. All lists are in the order of the keys. */
export class State {
  readonly #writes = new Map<Bytes, Bytes | undefined>();
  readonly #sessions: string[];
  readonly #check = endedChecks;

  constructor(writes: Change[], sessions: string[]) {
    for (const [key, value] of writes)
      this.#writes.set(fromHex(key), value === null ? undefined : fromHex(value));
    this.#sessions = sessions;
  }

  /** Returns the value of an item, or a row of a map or table. */
  get<V>(item: Item<V>): V | undefined;
  get<K, V>(map: StoredMap<K, V>, key: NoInfer<K>): V | undefined;
  get(collection: { get(cx: ReadContext, key: unknown): unknown }, key?: unknown): unknown {
    return this.#read(() => collection.get(cx, key));
  }

  has<K>(collection: Keyed<K>, key: NoInfer<K>): boolean {
    return this.#read(() => collection.has(cx, key));
  }

  keys<K>(collection: Keyed<K>): K[] {
    // The field is protected, so that it is no part of the interface for modules.
    const { prefix, decode } = (collection as unknown as { storedKeys: Keys<K> }).storedKeys;
    return this.#read(() => this.#storedKeys(prefix).map(decode));
  }

  entries<K, V>(map: StoredMap<K, V>): [K, V][] {
    const keys = this.keys(map);
    return this.#read(() => keys.map((key): [K, V] => [key, map.get(cx, key) as V]));
  }

  values<K, V>(map: StoredMap<K, V>): V[] {
    return this.entries(map).map(([, value]) => value);
  }

  /** Returns the jobs that are neither finished nor cancelled. */
  jobs<J>(jobs: JobList<J>): Job<J>[] {
    const { jobsPrefix } = (jobs as unknown as { records: JobRecords<J> }).records;
    return this.#read(() => this.#storedKeys(jobsPrefix).map((key) => jobs.get(cx, idOf(key)) as Job<J>));
  }

  /** Returns true if the session has begun and not ended. */
  hasSession(session: string): boolean {
    return this.#sessions.includes(session);
  }

  #read<T>(read: () => T): T {
    if (this.#check !== endedChecks) throw new SimulationError("read the state of a step inside its rule");
    // Records get a prototype, so that `assert.deepEqual` can compare them with literals.
    return structuredClone(withStore((key) => this.#stored(key), read));
  }

  #stored(key: Bytes): Bytes | undefined {
    return this.#writes.has(key) ? this.#writes.get(key) : copy.get(key);
  }

  #storedKeys(prefix: Bytes): Bytes[] {
    const keys: Bytes[] = [];
    for (const key of copy.keys()) {
      if (key.startsWith(prefix) && !this.#writes.has(key)) keys.push(key);
    }
    for (const [key, value] of this.#writes) {
      if (key.startsWith(prefix) && value !== undefined) keys.push(key);
    }
    return keys.sort();
  }
}
