// Draws new ids that stay in the partition of their key, however often the service doubles its partitions
// (specified in guest-sdk/src/ids.rs).
//
// A command with the key `ann` stores an order under a new id. A later call with this id as its key must reach the
// partition of `ann`, also after the partitions have been split. So the id is drawn from the same *bucket* as `ann`. The
// buckets are the partitions that the service would have after its last possible doubling. A service has at most 64
// partitions, so one with 4 partitions has 64 buckets, and one with 3 has 48.
//
// The *current key* is the partition key of the running call, message or timer: `ann` in the example. It is set only in
// a project with the setting `strictKeys`. Without a current key, a new id only has to belong to this partition.

import { hashOf, PARTITIONS_MAX, partitioning, relyOnPlace } from "./place.ts";
import { host } from "./runtime.ts";

/** The keys whose hash, divided by `divisor`, leaves `remainder`. An id is in a bucket if the hash of its text does. */
export interface Bucket {
  readonly divisor: number;
  readonly remainder: number;
  /** True if the cluster is one of several partitions. */
  readonly isPartitioned?: boolean;
}

/**
 * A *stamp* records a bucket in the random id of a message or job. It is the bucket's remainder in hexadecimal, and
 * replaces this many digits at the end of the id. For the remainder 26, the id ends with `1a`.
 */
const STAMP_DIGITS = 2;

/**
 * The current key. A number stands for a key of which only the hash, or the remainder from a stamp, is known. Such a
 * remainder gives the same partition and bucket as the hash, because the number of partitions divides that of buckets.
 */
let current: string | number | undefined;

/** Runs `work` with a current key, or without one. */
export function withKey<T>(key: string | number | undefined, work: () => T): T {
  if (!partitioning.hasStrictKeys) return work();
  const outer = current;
  current = key;
  try {
    return work();
  } finally {
    current = outer;
  }
}

/** As `withKey`, for the handler of a call. A closure would cost more than many a handler. */
export function handleWithKey<C, A>(
  key: string | number,
  callee: { handler(cx: C, args: A): unknown },
  cx: C,
  args: A,
): unknown {
  const outer = current;
  if (partitioning.hasStrictKeys) current = key;
  try {
    return callee.handler(cx, args);
  } finally {
    current = outer;
  }
}

/** Returns the bucket of the current key, or `undefined` if there is no such key or another partition owns it. */
export function currentBucket(): Bucket | undefined {
  if (current === undefined) return undefined;
  const hash = typeof current === "string" ? hashOf(host.toUtf8(current)) : current;
  // The *place* says which partition this cluster is, such as 2 of 4. A cluster without a place is the only partition.
  // `relyOnPlace` returns the place, and prevents such a cluster from being declared one of several later.
  const place = relyOnPlace();
  if (place === undefined) return { divisor: PARTITIONS_MAX, remainder: hash % PARTITIONS_MAX };
  if ((hash % place.count) + 1 !== place.partition) return undefined;
  const divisor = bucketCount(place.count);
  return { divisor, remainder: hash % divisor, isPartitioned: place.count > 1 };
}

/** Returns the number of partitions after the last possible doubling. */
export function bucketCount(partitionCount: number): number {
  let count = partitionCount;
  while (2 * count <= PARTITIONS_MAX) count *= 2;
  return count;
}

/** Returns the smallest number in the bucket that is larger than `last`, and not negative. */
export function nextInBucket<N extends number | bigint>({ divisor, remainder }: Bucket, last: N): N {
  // `++` works for both a number and a bigint, and `+ 1` does not.
  let first = last;
  first++;
  const start = first < 0 ? "0" : `${first}`;
  // `firstIdFrom` counts up, here in the radix 10, until the hash of the digits leaves the remainder.
  const digits = host.firstIdFrom(start, 10, divisor, remainder);
  return (typeof last === "bigint" ? BigInt(digits) : Number(digits)) as N;
}

/** Returns the first UUID that is in the bucket, counting up in hexadecimal from the random `uuid`. */
export function uuidInBucket({ divisor, remainder }: Bucket, uuid: string): string {
  return host.firstIdFrom(uuid, 16, divisor, remainder);
}

/**
 * Replaces the end of the random id of a message or job with a stamp of the current bucket.
 *
 * The callback for the message's refusal or the job's result runs in a later operation, which has no current key. It
 * takes the bucket from the stamp.
 */
export function stamped(digits: string): string {
  const bucket = currentBucket();
  if (bucket === undefined) return digits;
  return digits.slice(0, -STAMP_DIGITS) + bucket.remainder.toString(16).padStart(STAMP_DIGITS, "0");
}

/**
 * Runs `work`, so that it draws its ids from the bucket in the stamp of `digits`, the id of a message or job. If that
 * id was never stamped, its last digits are random, and so is the bucket. For `undefined`, there is no current key.
 */
export function withStamp<T>(digits: string | undefined, work: () => T): T {
  return withKey(digits && Number.parseInt(digits.slice(-STAMP_DIGITS), 16), work);
}
