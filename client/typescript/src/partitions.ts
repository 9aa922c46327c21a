// The partitions that a client knows, and how it learns of new ones.
//
// A service has one or more partitions, each of which is a cluster of its own. The *place* `2 of 4` has
// the keys whose `hash % 4 + 1` is 2. A client that was created without a list has the place `1 of 1`.
// Each request names the place that the client expects. A node of a different place refuses the request,
// so addresses in a wrong order do no harm.
//
// A *split* divides a place into two *halves*: `2 of 4` becomes `2 of 8`, which *stays* in the old
// cluster, and `6 of 8`, which *moves* to a new one. The old cluster then refuses the old place, and
// names the new cluster. The client learns of the split of each place separately. So for a while it may
// know `1 of 2` together with `2 of 4` and `4 of 4`. Its places always cover each hash exactly once.
//
// A restore can take the service back to a time before a split. The client does not follow that, because it
// cannot know whether the moved half was restored too. It is then *outdated*, and refuses all further calls.

import type { QuorateClientOptions } from "./client.ts";
import { QuorateError, type SplitOffPartition } from "./errors.ts";
import { ClusterLink } from "./link.ts";
import { LiveConnection } from "./live.ts";
import type { ModuleTypes } from "./module-types.ts";
import { checkOptions, checkType } from "./options.ts";
import { platform } from "./platform.ts";
import { ClientTokens } from "./tokens.ts";

/** The addresses of a service with partitions. */
interface QuoratePartitions {
  /** One or more nodes of each partition, in the order of the partitions. */
  partitions: readonly (string | readonly string[])[];
}

interface PartitionHalves {
  readonly staying: PartitionClient;
  readonly moving: PartitionClient;
}

const PARTITIONS_MAX = 64;
/** The place of a cluster that is a whole service. */
const ONLY_PARTITION = "1 of 1";

/** The connections to one place. */
class PartitionClient {
  readonly number: number;
  readonly count: number;
  /**
   * Has the addresses of the cluster's nodes, and the queues of calls. After a split, the staying half uses
   * the same link. Pending commands thus keep the numbers by which the cluster recognises their repeats.
   */
  readonly link: ClusterLink;
  /** The live queries at this place. */
  readonly live: LiveConnection;
  /** Is set once the client has learned that this place is split. */
  halves: PartitionHalves | undefined;
  /** The place that the client was given, and from which splits have led to this one. */
  private readonly root: PartitionClient;
  private readonly isStayingHalf: boolean;
  /** True once a node has reported a split of this place, even if the client could not follow it. */
  private isSplit = false;
  /** Is set at the root, to the half that its cluster no longer knows. */
  private forgottenHalf: PartitionClient | undefined;

  constructor(link: ClusterLink, number: number, count: number, parent?: PartitionClient) {
    this.root = parent?.root ?? this;
    this.isStayingHalf = parent?.link === link;
    this.number = number;
    this.count = count;
    this.link = link;
    this.live = new LiveConnection(link);
    link.place = this.place;
    link.onSplits = (splitOff) => this.learnSplits(splitOff);
  }

  get place(): string {
    return `${this.number} of ${this.count}`;
  }

  /** Returns this partition or, after splits, all partitions that have replaced it. */
  parts(): PartitionClient[] {
    if (this.halves === undefined) return [this];
    return [...this.halves.staying.parts(), ...this.halves.moving.parts()];
  }

  /** Returns the one of `parts` that has the keys with this hash. */
  partOf(hash: number): PartitionClient {
    if (this.halves === undefined) return this;
    const { staying, moving } = this.halves;
    const hasMoved = (hash % moving.count) + 1 === moving.number;
    return (hasMoved ? moving : staying).partOf(hash);
  }

  /** Returns the part that is still in the cluster of this place. */
  stayingPart(): PartitionClient {
    return this.halves?.staying.stayingPart() ?? this;
  }

  /** Looks for `place`, such as `6 of 8`, in this partition, its halves, their halves, and so on. */
  find(place: string): PartitionClient | undefined {
    if (place === this.place) return this;
    return this.halves?.staying.find(place) ?? this.halves?.moving.find(place);
  }

  /** Notes `wrong-place`. Unless it is split again, a staying half gets that only from a restored cluster. */
  noteWrongPlace(): void {
    if (this.isStayingHalf && !this.isSplit) this.root.forgottenHalf = this;
  }

  /** Throws if the client is outdated. The clusters of the moved halves may still run with abandoned data. */
  checkNotOutdated(applied: QuorateError["applied"]): void {
    const half = this.root.forgottenHalf;
    if (half === undefined) return;
    const cause = `the cluster of partition ${half.place} was restored to a time before its split, or replaced`;
    throw new QuorateError("wrong-place", `${cause}; restart this client`, applied);
  }

  /**
   * Records the splits that a node has reported. `splitOff` lists the halves that have moved out of its
   * cluster. Throws if such a half has no usable address.
   */
  private learnSplits(splitOff: readonly SplitOffPartition[]): void {
    if (this.halves === undefined) {
      const moving = splitOff.find(
        ({ partition, count }) =>
          partition === this.number + this.count && count === 2 * this.count,
      );
      if (moving !== undefined) this.split(moving);
    }
    // The staying half may have been split again.
    this.halves?.staying.learnSplits(splitOff);
  }

  private split(moving: SplitOffPartition): void {
    this.isSplit = true;
    const { link } = this;
    const newLink = new ClusterLink(this.urlsOf(moving), link.options, link.tokens, link.types);
    // A command that is pending on the old link may belong to the moving half. So reserve a position in the
    // new link's queue for each pending ordered command. Later commands then cannot overtake it.
    link.reserveTurnsAt(newLink);
    this.halves = {
      staying: new PartitionClient(link, this.number, moving.count, this),
      moving: new PartitionClient(newLink, moving.partition, moving.count, this),
    };
    // Each live query now chooses one of the halves.
    this.live.handOver();
  }

  /** Returns the addresses of a new partition. `partitionUrls` has priority over those that the node names. */
  private urlsOf({ partition, http }: SplitOffPartition): string[] {
    const chosen = nodeUrls(this.link.options.partitionUrls?.(partition) ?? []);
    if (chosen.length > 0) return chosen;

    // The client's token goes to these addresses too, so they must be as secure as the old ones.
    const needsTls = this.link.urls.some((url) => /^https:/i.test(url));
    const usable = http.filter((url) => (needsTls ? /^https:/i : /^https?:/i).test(url));
    if (usable.length > 0) return nodeUrls(usable);
    const missing = needsTls ? "address with HTTPS" : "address";
    throw new RangeError(
      `the new partition ${partition} has no ${missing}, so pass \`partitionUrls\``,
    );
  }
}

/** Returns a client for each partition, in order. */
function partitionClients(
  urls: string | string[] | QuoratePartitions,
  options: QuorateClientOptions,
  types: ModuleTypes,
): PartitionClient[] {
  const tokens = new ClientTokens(options.token);
  const connectTo = (nodes: string | readonly string[], number: number, count: number) =>
    new PartitionClient(
      new ClusterLink(nodeUrls(nodes), { ...options }, tokens, types),
      number,
      count,
    );
  if (typeof urls === "string" || Array.isArray(urls)) {
    const place = /^([1-9]\d*) of ([1-9]\d*)$/.exec(placeOfCluster(urls));
    if (place === null) throw new RangeError("QUORATE_PLACE must be a place such as `2 of 4`");
    return [connectTo(urls, Number(place[1]), Number(place[2]))];
  }

  if (!("partitions" in Object(urls))) checkAddress(urls);
  checkOptions(urls, { partitions: "any value" });
  const count = urls.partitions?.length;
  if (!Array.isArray(urls.partitions) || count < 1 || count > PARTITIONS_MAX) {
    throw new RangeError(`\`partitions\` must be a list of 1 to ${PARTITIONS_MAX} partitions`);
  }
  return urls.partitions.map((nodes, position) => {
    const number = position + 1;
    if (nodes?.length === 0) throw new RangeError(`partition ${number} has no address`);
    return connectTo(nodes, number, count);
  });
}

function nodeUrls(nodes: string | readonly string[]): string[] {
  const urls = [nodes].flat();
  urls.forEach(checkAddress);
  return urls.map((url) => url.replace(/\/+$/, ""));
}

function checkAddress(url: unknown): void {
  checkType("the address of a node", url, "a string");
}

/**
 * Returns the place that a client without a list of partitions expects.
 *
 * This is usually `1 of 1`. If the cluster is really one of several partitions, it then refuses the
 * client, instead of giving a partial answer.
 *
 * The exception is a client whose addresses are those in QUORATE_URL. It expects QUORATE_PLACE, if that
 * is set. In this way, `quorate dev` starts a worker for one partition.
 */
function placeOfCluster(urls: string | string[]): string {
  // In Deno, reading a variable needs a permission.
  try {
    const { QUORATE_URL, QUORATE_PLACE } = platform.process?.env ?? {};
    if (QUORATE_PLACE && [urls].flat().join(",") === QUORATE_URL) return QUORATE_PLACE;
  } catch {}
  return ONLY_PARTITION;
}

/**
 * Returns the hash of a partition key. Letters of ASCII count as lower case. All clients and modules
 * compute the same hash, so this function never changes.
 */
function hashOfKey(key: string | number | bigint): number {
  const text = `${key}`.replace(/[A-Z]/g, (letter) => letter.toLowerCase());
  // FNV-1a with 32 bits.
  let hash = 0x811c9dc5;
  for (const byte of new TextEncoder().encode(text)) hash = Math.imul(hash ^ byte, 0x01000193);
  // The finalizer of MurmurHash3.
  hash = Math.imul(hash ^ (hash >>> 16), 0x85ebca6b);
  hash = Math.imul(hash ^ (hash >>> 13), 0xc2b2ae35);
  return (hash ^ (hash >>> 16)) >>> 0;
}

export { hashOfKey, PARTITIONS_MAX, PartitionClient, partitionClients, type QuoratePartitions };
