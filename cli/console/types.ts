// The JSON that the console reads, for the type checker. The browser does not load this file.
// host/admin-api/ defines most of it. Ids and log indexes are strings.

/** The report of `quorate cluster status`. */
export interface Report {
  healthy: boolean;
  /** The name from `--service`, with the partition. */
  service?: string;
  /** The flags with which the CLI chooses this cluster. */
  "service-flags"?: string;
  leader?: string;
  problems: string[];
  "service-problems": string[] | null;
  notes: string[];
  backup: { ok: boolean; lines: string[]; archives: unknown[] };
  nodes: ((Status | { "node-id": string; client: string; error: string }) & { problems: string[] })[];
}

export interface Status {
  "node-id": string;
  name: string;
  "cluster-name": string;
  role: string;
  leader: string | null;
  health?: { problem?: string; voters: number; "voters-answering": number };
  drained?: boolean;
  term: string;
  "committed-index": string;
  "applied-index": string;
  module: ModuleName | null;
  sessions: number;
  members: Member[];
  "uptime-seconds": number;
  version: string;
  commit?: string;
  disk?: string;
}

export interface Member {
  id: string;
  raft: string;
  client: string;
  admin: string;
}

export interface ModuleName {
  name: string;
  version: string;
  hash: string;
}

export interface Activation extends ModuleName {
  index: string;
  time: string;
  "state-version": number;
  kept: boolean;
}

export interface ModuleOverview {
  active: string | null;
  previous: string | null;
  migration?: { hash: string; step: number; undoing: boolean; steps?: number };
  check?: { hash: string; stage: string; done: string; total: string | null };
  background?: TableActivity[];
  history: Activation[];
  refused: { index: string; hash: string; message: string }[];
}

export interface TableActivity {
  table: string;
  work: {
    oldest: number;
    newest: number;
    filling: string[];
    done: number;
    total: number;
    failing: boolean;
  } | null;
  duplicates: { index: string; rows: string[] }[];
}

export interface DataCheck {
  values: string;
  error?: string;
  unlisted: string[];
  hint?: string;
  changes?: { place: string; text: string; remedy: string }[];
  warnings?: string[];
  complete: boolean;
}

export interface ModuleCheck {
  changes: { impact: string; place: string; text: string }[];
  data: DataCheck | null;
  pause?: { milliseconds: number; steps: number };
}

export interface Difference {
  to: string;
  was: string;
  would: string;
}

export interface Replay {
  commands: number;
  repeated: number;
  queries: number;
  "stopped-because"?: string;
  differing: number;
  differences: Difference[];
  extended?: number;
  extensions?: Difference[];
  "fuel-was": string;
  "fuel-would": string;
  "traps-was": number;
  "traps-would": number;
}

export interface Migration {
  outcome: string;
  milliseconds: number;
  "keys-read": string;
  "keys-written": string;
  "keys-deleted": string;
  "bytes-before": string | null;
  "bytes-after": string | null;
}

export interface DryRun extends ModuleName {
  "state-version": number;
  bytes: number;
  active: string | null;
  "active-version": string | null;
  transition: string;
  migration: Migration | null;
  "data-check"?: DataCheck | null;
  replay: Replay | null;
}

export interface Session {
  id: string;
  capabilities: Record<string, string>;
  "timeout-ms": number;
  generation: string;
  "last-executed": string;
  "cached-bytes": number;
  "pending-requests": number;
  "created-at": string;
  live?: { remote: string | null; "expires-in-ms": number; "commands-in-flight": number };
}

export interface LogLine {
  number: string;
  time: string;
  module: string;
  entry?: string;
  kind: string;
  level?: string;
  text: string;
  file?: string;
  line?: number;
  export?: string;
  backtrace?: string[];
  fuel?: number;
  "fuel-max"?: number;
}

export interface Access {
  keys: { name: string; "public-key": string; rights: string; from: string; "added-by": string | null }[];
  revoked: { name: string }[];
  "file-only": boolean;
}

export interface Limit {
  name: string;
  value: number;
  unit: string;
  min: number;
  max: number;
}

/** The state that a node has read for a request to `/v1/data`. */
export interface DataSource {
  "node-id": string;
  index: string;
  stale: boolean;
}

export interface Collections extends DataSource {
  complete: boolean;
  collections: { name: string; keys: number; more?: boolean }[];
}

export interface Entry {
  collection: string;
  key: string;
  format: string;
  value: string;
  bytes: number;
  cut?: boolean;
}

export interface Entries extends DataSource {
  entries: Entry[];
  next?: string;
}

/** A JSON Schema. */
export interface Type {
  $ref?: string;
  type?: string | string[];
  description?: string;
  const?: unknown;
  enum?: unknown[];
  default?: unknown;
  minimum?: number;
  oneOf?: Type[];
  anyOf?: Type[];
  properties?: Record<string, Type>;
  required?: string[];
  items?: Type;
  prefixItems?: Type[];
  "x-returns"?: string;
}

export type CallKind = "command" | "query";

/** The schema of a module. */
export interface Schema extends Partial<Record<CallKind | "response" | "answer", Type>> {
  $defs?: Record<string, Type>;
  results?: Partial<Record<CallKind, Record<string, Type>>>;
  errors?: { name: string; code: number; description?: string; fields?: Type }[];
}
