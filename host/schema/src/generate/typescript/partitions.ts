// Chooses the partition of a call.
//
// A service can be split into partitions, each of which is a cluster of its own. A command or query
// has a *partition key*, one of its fields, and the hash of that key decides which partition gets it.
// A client that was created without a list of partitions has a single one.
//
// Each request names the *place* that the client expects, such as `2 of 4`. A node of a different
// partition refuses the request, so addresses in a wrong order do no harm.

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

/** The connections to one partition. */
interface PartitionClient {
  readonly link: ClusterLink;
  readonly live: LiveConnection;
}

const PARTITIONS_MAX = 64;
/** The place of a cluster that is a whole service. */
const ONLY_PARTITION = "1 of 1";
/** The field path from the arguments to the partition key, by `command/NAME` or `query/NAME`. */
const KEY_PATHS: Record<string, string[]> = {};

/** Returns a client for each partition, in order. A client with an empty place may call any node. */
function partitionClients(
  urls: string | string[] | QuoratePartitions,
  options: QuorateClientOptions,
): PartitionClient[] {
  const tokens = new ClientTokens(options.token);
  const connectTo = (nodes: string | readonly string[], place: string): PartitionClient => {
    const withoutSlashes = [nodes].flat().map((url) => url.replace(/\/+$/, ""));
    const link = new ClusterLink(withoutSlashes, { ...options }, tokens, place);
    return { link, live: new LiveConnection(link) };
  };
  if (typeof urls === "string") return [connectTo(urls, "")];
  if (Array.isArray(urls)) {
    // A program may list the addresses of several partitions by mistake, as if they were the nodes of
    // one cluster. So expect the place `1 of 1`, which such nodes refuse.
    const mayBePartitions = urls.length > 1 && Object.keys(KEY_PATHS).length > 0;
    return [connectTo(urls, mayBePartitions ? ONLY_PARTITION : "")];
  }

  const count = urls.partitions.length;
  if (!Array.isArray(urls.partitions) || count < 1 || count > PARTITIONS_MAX) {
    throw new RangeError(`\`partitions\` must be a list of 1 to ${PARTITIONS_MAX} partitions`);
  }
  return urls.partitions.map((nodes, position) => {
    const number = position + 1;
    if (nodes.length === 0) throw new RangeError(`partition ${number} has no address`);
    return connectTo(nodes, `${number} of ${count}`);
  });
}

/**
 * Returns a partition number from 1 to `count`. Letters of ASCII count as lower case. All clients and
 * modules compute the same number, so this function never changes.
 */
function partitionOfKey(key: string | number | bigint, count: number): number {
  const text = `${key}`.replace(/[A-Z]/g, (letter) => letter.toLowerCase());
  // FNV-1a with 32 bits.
  let hash = 0x811c9dc5;
  for (const byte of new TextEncoder().encode(text)) hash = Math.imul(hash ^ byte, 0x01000193);
  // The finalizer of MurmurHash3.
  hash = Math.imul(hash ^ (hash >>> 16), 0x85ebca6b);
  hash = Math.imul(hash ^ (hash >>> 13), 0xc2b2ae35);
  const unsigned = (hash ^ (hash >>> 16)) >>> 0;
  return (unsigned % count) + 1;
}

/**
 * Returns the partition of a call. If `path` is empty, `content` is the whole command or query.
 * `applied` only goes into errors, where it tells if the command may have taken effect.
 */
function routeCall(
  clients: readonly PartitionClient[],
  kind: "command" | "query",
  path: string,
  content: unknown,
  applied: QuorateError["applied"] = "no",
): PartitionClient {
  if (clients.length === 1) return clients[0] as PartitionClient;
  const name = functionName(path, content) || "this call";
  const keyPath = KEY_PATHS[`${kind}/${name}`];
  if (keyPath === undefined) throw partitionNeeded(`\`${name}\` has no key`, clients, applied);

  const pathInContent = path === "" ? [name, ...keyPath] : keyPath;
  let key = fieldAt(content, pathInContent);
  if (isObject(key)) {
    // An object such as a date is hashed in the form that it has in JSON.
    const asSent = parse(encode(content, shapeOf(kind + path), applied));
    key = fieldAt(asSent, pathInContent);
  }
  if (typeof key !== "string" && typeof key !== "number" && typeof key !== "bigint") {
    const message = `the key \`${[name, ...keyPath].join(".")}\` must be a string or an integer`;
    throw new QuorateError("invalid-payload", message, applied);
  }
  return clients[partitionOfKey(key, clients.length) - 1] as PartitionClient;
}

/** Takes the name from the path, or else from a whole payload: `"name"` or `{ name: content }`. */
function functionName(path: string, content: unknown): string | undefined {
  if (path !== "") return decodeURIComponent(path.slice(1));
  return isObject(content) ? Object.keys(content)[0] : `${content ?? ""}`;
}

function fieldAt(value: unknown, fieldPath: string[]): unknown {
  let current = value;
  for (const name of fieldPath) {
    current = isObject(current) ? current[name] : undefined;
  }
  return current;
}

function partitionNeeded(
  reason: string,
  clients: readonly PartitionClient[],
  applied: QuorateError["applied"] = "no",
): QuorateError {
  const count = clients.length;
  const remedy = `choose one of the ${count} with \`partition(number)\`, or all with \`partitions()\``;
  const message = `${reason} to find its partition; ${remedy}`;
  return new QuorateError("partition-needed", message, applied);
}

export type { PartitionClient, QuoratePartitions };
export { ONLY_PARTITION, partitionClients, partitionNeeded, partitionOfKey, routeCall };
