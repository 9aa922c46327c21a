// Chooses the partition of a call. A client that has no list of partitions has a single one.

import type { QuorateClientOptions } from "./client.ts";
import { QuorateError } from "./errors.ts";
import { ClusterLink } from "./link.ts";
import { LiveConnection } from "./live.ts";
import { encode, isObject, parse, shapeOf } from "./shapes.ts";
import { ClientTokens } from "./tokens.ts";

/** The addresses of a service with partitions. */
interface QuoratePartitions {
  /** One or more nodes of each partition, in the order of the partitions. */
  partitions: readonly (string | readonly string[])[];
}

interface PartitionClient {
  readonly link: ClusterLink;
  readonly live: LiveConnection;
}

const PARTITIONS_MAX = 64;
/** The path from the arguments of a function to its key. */
const KEY_PATHS: Record<string, string[]> = {};

function partitionClients(
  urls: string | string[] | QuoratePartitions,
  options: QuorateClientOptions,
): PartitionClient[] {
  const tokens = new ClientTokens(options.token);
  const client = (nodes: string | readonly string[], place: string) => {
    const trimmed = [nodes].flat().map((url) => url.replace(/\/+$/, ""));
    const link = new ClusterLink(trimmed, { ...options }, tokens, place);
    return { link, live: new LiveConnection(link) };
  };
  if (typeof urls === "string") return [client(urls, "")];
  if (Array.isArray(urls)) {
    // The addresses of several partitions must not pass for the nodes of one cluster.
    return [client(urls, urls.length > 1 && Object.keys(KEY_PATHS).length > 0 ? "1 of 1" : "")];
  }
  const count = urls.partitions.length;
  if (!Array.isArray(urls.partitions) || count < 1 || count > PARTITIONS_MAX) {
    throw new RangeError(`\`partitions\` must be a list of 1 to ${PARTITIONS_MAX} partitions`);
  }
  return urls.partitions.map((nodes, at) => {
    if (nodes.length === 0) throw new RangeError(`partition ${at + 1} has no address`);
    return client(nodes, `${at + 1} of ${count}`);
  });
}

/** Returns a number from 1 to `count`: FNV-1a, then the finalizer of MurmurHash3. This never changes. */
function partitionOfKey(key: string | number | bigint, count: number): number {
  let hash = 0x811c9dc5;
  const text = `${key}`.replace(/[A-Z]/g, (letter) => letter.toLowerCase());
  for (const byte of new TextEncoder().encode(text)) hash = Math.imul(hash ^ byte, 0x01000193);
  hash = Math.imul(hash ^ (hash >>> 16), 0x85ebca6b);
  hash = Math.imul(hash ^ (hash >>> 13), 0xc2b2ae35);
  return (((hash ^ (hash >>> 16)) >>> 0) % count) + 1;
}

/** Returns the partition of a call. Without a `path`, `content` is the whole command or query. */
function routeCall(
  clients: readonly PartitionClient[],
  kind: "command" | "query",
  path: string,
  content: unknown,
  applied: QuorateError["applied"] = "no",
): PartitionClient {
  if (clients.length === 1) return clients[0] as PartitionClient;
  const whole = isObject(content) ? Object.keys(content)[0] : `${content ?? ""}`;
  const name = (path === "" ? whole : decodeURIComponent(path.slice(1))) || "this call";
  const keyPath = KEY_PATHS[`${kind}/${name}`];
  if (keyPath === undefined) throw partitionNeeded(`\`${name}\` has no key`, clients, applied);
  const steps = path === "" ? [name, ...keyPath] : keyPath;
  const keyIn = (value: unknown) =>
    steps.reduce((it, step) => (isObject(it) ? it[step] : undefined), value);
  let key = keyIn(content);
  // The JSON counts, as for a date.
  if (isObject(key)) key = keyIn(parse(encode(content, shapeOf(kind + path), applied)));
  if (typeof key !== "string" && typeof key !== "number" && typeof key !== "bigint") {
    const message = `the key \`${[name, ...keyPath].join(".")}\` must be a string or an integer`;
    throw new QuorateError("invalid-payload", message, applied);
  }
  return clients[partitionOfKey(key, clients.length) - 1] as PartitionClient;
}

function partitionNeeded(
  reason: string,
  { length }: readonly PartitionClient[],
  applied: QuorateError["applied"] = "no",
): QuorateError {
  const remedy = `choose one of the ${length} with \`partition(number)\`, or all with \`partitions()\``;
  return new QuorateError(
    "partition-needed",
    `${reason} to find its partition; ${remedy}`,
    applied,
  );
}

export type { PartitionClient, QuoratePartitions };
export { partitionClients, partitionNeeded, partitionOfKey, routeCall };
