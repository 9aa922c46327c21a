// The part of a service that one client object calls, its *scope*. There are three kinds:
//
// - The program's own client reaches all partitions that it was given, and follows their splits.
// - The result of `partitionOf(key)` reaches the partition of that key, and follows the key.
// - The result of `partition(number)` or `session()` is *pinned* to one place. It fails after a split of
//   that place, because each half would give only a part of the answer.
//
// A *place* names a partition, such as `2 of 4`. A split replaces it by two *halves* (`partitions.ts`).
// A *link* has the addresses of one cluster's nodes, and a session (`link.ts`).

import { QuorateError } from "./errors.ts";
import type { ClusterLink } from "./link.ts";
import { PARTITIONS_MAX, type PartitionClient } from "./partitions.ts";
import type { ClientTokens } from "./tokens.ts";

/** Tells how a scope is narrower than all its partitions. */
interface ScopeLimits {
  readonly isPinned?: boolean;
  /** The link that replaces that of the pinned partition, so that commands belong to its session. */
  readonly sessionLink?: ClusterLink;
  /** The hash that decides the partition of all calls. */
  readonly hash?: number;
}

class PartitionScope {
  readonly limits: ScopeLimits;
  /** The partitions with which the scope began. They may have been split since. */
  private readonly roots: readonly PartitionClient[];
  /** The narrower scopes that the program has asked for, by their names. */
  private readonly narrower = new Map<string, PartitionScope>();

  constructor(roots: readonly PartitionClient[], limits: ScopeLimits = {}) {
    this.roots = roots;
    this.limits = limits;
  }

  private get first(): PartitionClient {
    return this.roots[0] as PartitionClient;
  }

  get tokens(): ClientTokens {
    return this.first.link.tokens;
  }

  /** Tells the scopes of a client apart: `all`, `hash 17`, or a place. A split does not change it. */
  get name(): string {
    const { isPinned, hash } = this.limits;
    if (hash !== undefined) return `hash ${hash}`;
    return isPinned || !this.hasAllRoots ? this.first.place : "all";
  }

  /**
   * False if the scope began with only one place of several, such as `2 of 4`. That is so if it is pinned,
   * or if the variable `QUORATE_PLACE` has given the client its place.
   */
  private get hasAllRoots(): boolean {
    return this.roots.length === this.first.count;
  }

  /** True if only the key of a call can tell its partition. */
  get needsKey(): boolean {
    const { isPinned, hash } = this.limits;
    if (isPinned || hash !== undefined) return false;
    return this.roots.length > 1 || this.first.halves !== undefined;
  }

  /** Returns the partitions that the scope reaches, ordered by their numbers. */
  partitions(): PartitionClient[] {
    const { isPinned, hash } = this.limits;
    if (isPinned) return [this.first];
    if (hash !== undefined) return [this.partitionOf(hash)];
    return this.roots.flatMap((root) => root.parts()).sort((a, b) => a.number - b.number);
  }

  /** Like `partitions`, but throws unless these are the whole service. */
  wholeService(): PartitionClient[] {
    const partitions = this.partitions();
    // Each check misses a case. The scope of `partitionOf(key)` has all roots, but reaches only one
    // partition. A client with `QUORATE_PLACE` lacks roots, but reaches several partitions after a split.
    const isOneOfSeveral = partitions.length === 1 && partitions[0]?.count !== 1;
    if (this.hasAllRoots && !isOneOfSeveral) return partitions;
    throw new RangeError("this client has only one partition: use that of the whole service");
  }

  partitionOf(hash: number): PartitionClient {
    return (this.roots[hash % this.roots.length] as PartitionClient).partOf(hash);
  }

  /**
   * Returns the partition for something without a key, which `subject` names. Throws if there are several
   * to choose from. The error then has `applied`, which tells whether a command may have taken effect.
   */
  onlyPartition(subject: string, applied: QuorateError["applied"]): PartitionClient {
    if (this.needsKey) {
      const count = this.partitions().length;
      const remedy = `choose one of the ${count} with \`partition(number)\`, or all with \`eachPartition\``;
      const message = `${subject} has no key to find its partition; ${remedy}`;
      throw new QuorateError("partition-needed", message, applied);
    }
    // Without a hash, the scope has only one partition here, so any hash finds it.
    const { isPinned, hash = 0 } = this.limits;
    if (isPinned && this.first.halves !== undefined) {
      const message = `partition ${this.first.place} has been split; ask the client of the whole service again`;
      throw new QuorateError("wrong-place", message, applied);
    }
    return this.partitionOf(hash);
  }

  linkTo(partition: PartitionClient): ClusterLink {
    return this.limits.sessionLink ?? partition.link;
  }

  /** Returns the scope of `partition(number)`. It is the same object each time. */
  pinnedTo(partition: PartitionClient): PartitionScope {
    return this.narrow(partition.place, [partition], { isPinned: true });
  }

  /** Returns the scope of `partitionOf(key)`. Keys that no split can separate get the same object. */
  withHash(keyHash: number): PartitionScope {
    // Each split doubles the number of partitions. So 3 partitions can become at most 48, and keys with the
    // same `hash % 48` stay together for ever.
    let finalCount = this.roots.length;
    while (2 * finalCount <= PARTITIONS_MAX) finalCount *= 2;
    const hash = keyHash % finalCount;
    return this.narrow(`hash ${hash}`, this.roots, { hash });
  }

  /** Returns a scope for a new session. Throws if there are several partitions to choose from. */
  withSession(capabilities: Record<string, string>): PartitionScope {
    // "no" is the `applied` of a possible error: no command has run.
    const partition = this.onlyPartition("a session", "no");
    const sessionLink = this.linkTo(partition).fork(capabilities);
    return new PartitionScope([partition], { isPinned: true, sessionLink });
  }

  /**
   * Returns a scope for the same partitions as `other`, but with the connections of this scope. `other` may
   * belong to a different client. If this scope does not reach those partitions, returns `other` itself.
   */
  equivalentOf(other: PartitionScope): PartitionScope {
    if (other.name === this.name) return this;
    // The scopes differ, so if `other` is the whole service, this scope is only a part of it.
    if (other.name === "all") return other;
    // Only a scope for the whole service can follow a key to any partition.
    const isUnlimited = this.name === "all";
    const { hash } = other.limits;
    if (hash !== undefined && isUnlimited) return this.withHash(hash);

    // `other` stands for a place, or for a key. Look for its current partition among those of this scope.
    const place = (other.partitions()[0] as PartitionClient).place;
    const own = this.roots.map((root) => root.find(place)).find((found) => found !== undefined);
    return own === undefined ? other : this.pinnedTo(own);
  }

  /** Returns the narrower scope with this name, and creates it at first. A pinned scope returns itself. */
  private narrow(name: string, roots: readonly PartitionClient[], limits: ScopeLimits) {
    if (this.limits.isPinned) return this;
    const scope = this.narrower.get(name) ?? new PartitionScope(roots, limits);
    this.narrower.set(name, scope);
    return scope;
  }
}

export { PartitionScope };
