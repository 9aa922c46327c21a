// The JSON that the console reads, for the type checker. The browser does not load this file.
// host/admin-api/ defines most of it. Ids and log indexes are strings.

/** The report of `quorate cluster status`. */
export interface Report {
  healthy: boolean;
  /** The name from `--service`, with the partition. */
  service?: string;
  /** The start of a command line for this cluster, such as `quorate --endpoints tcp://10.0.0.1:7400`. */
  cli: string;
  /** The number of partitions of the service. */
  partitions?: number;
  leader?: string;
  problems: string[];
  /**
   * Problems of the cluster as a part of its service. For example, its messages to another cluster are stuck, or it is
   * a different partition from the one that `services.toml` lists.
   * Null if the leader could not be asked.
   */
  "service-problems": string[] | null;
  /** Remarks that do not make the cluster unhealthy. */
  notes: string[];
  /** The verdict on the backup, and the lines of text that explain it. */
  backup: { ok: boolean; lines: string[]; archives: unknown[] };
  /** The status of each node, or the reason why it has not answered. */
  nodes: ((Status | { "node-id": string; client: string; error: string }) & { problems: string[] })[];
}

/** The status that one node reports about itself. */
export interface Status {
  "node-id": string;
  name: string;
  "cluster-name": string;
  "cluster-id": string | null;
  role: string;
  leader: string | null;
  health?: { problem?: string; voters: number; "voters-answering": number };
  /** An operator keeps this node from leading. */
  drained?: boolean;
  /** The node is compiling a module or receiving a snapshot. */
  activity?: string;
  term: string;
  "committed-index": string;
  "applied-index": string;
  module: ModuleName | null;
  sessions: number;
  members: Member[];
  "uptime-seconds": number;
  version: string;
  /** The git commit of the binary. */
  commit?: string;
  /** A warning about the disk. */
  disk?: string;
  /** The module cannot keep up. `message` names the function and the caller that take the most time. */
  busy?: { message: string; kind: string; function: string; caller: string };
  paused?: Pause[];
  /** The console's identity may not change the cluster. */
  "read-only"?: boolean;
}

/** A function that the operator `by` has paused. */
export interface Pause {
  kind: string;
  name: string;
  by?: string;
  since: string;
}

/** A node and its three addresses. */
export interface Member {
  id: string;
  raft: string;
  client: string;
  admin: string;
  voter: boolean;
}

export interface ModuleName {
  name: string;
  version: string;
  hash: string;
}

/** The log entry that made a module active. */
export interface Activation extends ModuleName {
  index: string;
  time: string;
  "state-version": number;
  /** The code is still stored, so the module can be activated again. */
  kept: boolean;
  /** The operator who deployed the module. */
  by?: string;
  /** The activation has undone a deployment. */
  rollback?: boolean;
}

/** The modules of the cluster. `active` and `previous` are hashes. */
export interface ModuleOverview {
  active: string | null;
  previous: string | null;
  /** The modules that a rollback has undone. */
  withdrawn?: string[];
  /** The running migration to the module `hash`. `step` is its next step, and `steps` an estimate of all. */
  migration?: { hash: string; step: number; undoing: boolean; steps?: number };
  /** The running check of the data for the module `hash`. `done` and `total` count the work of the current stage. */
  check?: { hash: string; stage: string; done: string; total: string | null };
  background?: TableActivity[];
  /** Oldest first. */
  history: Activation[];
  /** Failed activations. */
  refused: { index: string; hash: string; message: string }[];
}

/** The work that a table of the module does in the background, while commands run. */
export interface TableActivity {
  table: string;
  /** Null if no work is in progress. */
  work: {
    /** Rows are converted from the version `oldest` to `newest`. */
    oldest: number;
    newest: number;
    /** The names of the indexes that are being filled. */
    filling: string[];
    /** `done` and `total` count rows. */
    done: number;
    total: number;
    /** The work is stuck. The module's log says why. */
    failing: boolean;
  } | null;
  /** Rows that have the same field in the unique index with the name `index`. */
  duplicates: { index: string; rows: string[] }[];
  "more-duplicates"?: boolean;
  /** `table` is the name of a removed index, whose entries are being deleted. */
  "removed-index"?: boolean;
}

/** The result of letting a new module read the stored data. */
export interface DataCheck {
  /** The number of values that the module has decoded. */
  values: string;
  error?: string;
  /** Collections that the module does not list, and whose values were therefore not decoded. */
  unlisted: string[];
  /** Advice about `error`. */
  hint?: string;
  /** The data that is lost without consent, because the module lists it in `dropped`. */
  dropped?: Objection[];
  warnings?: string[];
  /** False if the check has ended before it had read all values. */
  complete: boolean;
}

/** The error of a node or of `quorate console`. */
export interface ErrorBody {
  code: string;
  message: string;
  hint?: string;
  objections?: Objection[];
  /** The words that find the lines of a failed call in the module's log. */
  "log-search"?: string | null;
}

/** A reason for which the leader refuses a module or a correction, unless the request accepts it by its name. */
export interface Objection {
  name: string;
  kind: string;
  text: string;
  remedy: string;
}

/** The result of the check before an activation. */
export interface ModuleCheck {
  objections: Objection[];
  /** Changes of the schema at the field path `place`. With the impact "breaks" or "may-break", clients are at risk. */
  changes: { impact: string; place: string; text: string }[];
  data: DataCheck | null;
  /** The time for which commands will wait, and the number of steps of the activation. */
  pause?: { milliseconds: number; steps: number };
  /** The conditions under which the data will refuse a rollback. */
  "closes-way-back"?: string[];
}

/** A command or query that two modules answer differently. */
export interface Difference {
  /** Names the command or query. */
  to: string;
  /** The answer of the active module. */
  was: string;
  /** The answer of the new module. */
  would: string;
}

/** The part of a dry run that runs recent calls with the active module (`was`) and the new one (`would`). */
export interface Replay {
  /** The number of commands since the leader last flushed its data. They were replayed in their order. */
  commands: number;
  /** The number of older commands, which were repeated on the newest state. */
  repeated: number;
  queries: number;
  /** The reason why some recent calls were not compared. */
  "left-out"?: string;
  /** The number of answers that differ. `differences` has the first few, apart from fixed traps. */
  differing: number;
  differences: Difference[];
  /** The part of `differing` that trapped, and succeeds with the new module. `fixes` has the first few. */
  fixed?: number;
  fixes?: Difference[];
  /** The number of answers that only have new fields. `extensions` has the first few. */
  extended?: number;
  extensions?: Difference[];
  "fuel-was": string;
  "fuel-would": string;
  "traps-was": number;
  "traps-would": number;
}

/** The part of a dry run that tries the migration on a copy of the data. */
export interface Migration {
  outcome: string;
  milliseconds: number;
  "keys-read": string;
  "keys-written": string;
  "keys-deleted": string;
  "bytes-before": string | null;
  "bytes-after": string | null;
}

/** The report of a dry run. The inherited fields name the new module. */
export interface DryRun extends ModuleName {
  "state-version": number;
  /** The size of the new module. */
  bytes: number;
  /** The hash of the active module. */
  active: string | null;
  "active-version": string | null;
  /** The effect of the activation on the data. pages/dry-run.js lists the values. */
  transition: string;
  migration: Migration | null;
  "data-check"?: DataCheck | null;
  replay: Replay | null;
}

export interface Session {
  id: string;
  /** The names and values that the client gave when it created the session. */
  capabilities: Record<string, string>;
  "timeout-ms": number;
  /** Grows with each connection of the client. */
  generation: string;
  /** The id of the client's last command. */
  "last-executed": string;
  /** The size of the responses that the cluster keeps for repeated commands. */
  "cached-bytes": number;
  /** The number of messages from the module that the client has not acknowledged. */
  "pending-requests": number;
  "created-at": string;
  /** The connection of the client, with its address in `remote`. Known only to the leader. */
  live?: { remote: string | null; "expires-in-ms": number; "commands-in-flight": number };
}

/** A line that a module has logged, or a panic or trap. Each node gives its lines a `number`, from 1 at its start. */
export interface LogLine {
  number: string;
  time: string;
  module: string;
  /** `INDEX:POSITION`: the entry of the Raft log, and the operation within it. Absent for queries. */
  entry?: string;
  kind: string;
  level?: string;
  text: string;
  file?: string;
  line?: number;
  /** The WebAssembly export that was running. */
  export?: string;
  backtrace?: string[];
  fuel?: number;
  "fuel-max"?: number;
  limit?: string;
}

/** The public keys that the cluster admits. */
export interface Access {
  /** `from` is "cluster" for a key of the replicated list, and "file" for a key of the node's file `clients`. */
  keys: { name: string; "public-key": string; rights: string; from: string; "added-by": string | null }[];
  revoked: { name: string }[];
  /** This node admits only the keys of its file, whatever `keys` and `revoked` say. */
  "file-only": boolean;
}

/** A limit of the cluster, with the range in which an operator may set it. */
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
  /** No majority has confirmed that this state is current. */
  stale: boolean;
}

/** A key and value of the module's data, as stored. A `Row` has the value taken apart for a table. */
export interface Entry {
  collection: string;
  key: string;
  /** The form in which `value` shows the stored bytes: "json", "text" or "hex". */
  format: string;
  value: string;
  bytes: number;
  /** `value` is only the start of the stored value. */
  cut?: boolean;
  /** The JSON that the module reads from the row. */
  read?: string;
  /** The cause, if the module cannot read the row. */
  unreadable?: string;
}

export interface Entries extends DataSource {
  entries: Entry[];
  /** The parameter `after` for the next page. Absent on the last page. */
  next?: string;
}

export interface CollectionSize {
  keys: number;
  bytes: number;
}

/** The part of the data that a node has counted in one request. */
export interface SizePage extends DataSource {
  sizes: Record<string, CollectionSize>;
  next?: string;
}

/** The collections of the application. */
export interface Catalog extends DataSource {
  /** How much the module says about its collections. */
  described: "fully" | "partly" | "no";
  /** False if there may be other collections. */
  complete: boolean;
  collections: Collection[];
}

export interface Collection {
  name: string;
  /**
   * Such as "map" (a table), "set", "item" (a single value without a key) or "jobs". It is "unknown" if the module does
   * not declare the collection.
   */
  kind: string;
  keys: number;
  /** The collection has more keys than were counted. */
  more?: boolean;
  /** The types of the parts of a key. Empty for an item, and null if they are unknown. */
  key: string[] | null;
  codec: string;
  /** The newest version of the rows' type. */
  version: number;
  /** Operators may correct the rows, or discard the failed jobs. */
  editable: boolean;
  /** Operators may try the failed jobs again. Nodes of release 0.2.0 do not know this. */
  retryable?: boolean;
  columns: Column[];
  indexes: Index[];
  jobs?: JobCounts;
}

/** A field of the rows. */
export interface Column {
  /** The name and its aliases. */
  names: string[];
  type: string;
}

export interface Index {
  name: string;
  /** The types of the parts of the indexed field, or null if they are unknown. */
  field: string[] | null;
  unique: boolean;
  /** The index is not complete, so it cannot be read. */
  staged: boolean;
}

/** A string. If `cut` is true, `text` is only its start. */
export interface Excerpt {
  text: string;
  cut: boolean;
}

/** A row has `cells` if it is an object in JSON, and otherwise `value` and `format`. */
export interface Row {
  /** Stands for the exact bytes of the key, as in `quorate data`. */
  key: string;
  /** The parts of the key, for people. */
  "key-parts"?: string[];
  /** The parts of the field by which an index has found the row. */
  field?: string[];
  version: number;
  /** The JSON of each field, by its name. */
  cells?: Record<string, Excerpt>;
  value?: Excerpt;
  format?: string;
  unreadable?: string;
}

export interface Rows extends DataSource {
  rows: Row[];
  /** The parameter `after` for the next page. Absent on the last page. */
  next?: string;
  skipped?: SkippedRows;
}

/** The rows that a filter could not check, because the module cannot read them. */
export interface SkippedRows {
  rows: number;
  "first-key": string;
}

/** The number of matching rows in one page of a search. */
export interface RowCount extends DataSource {
  count: number;
  next?: string;
  skipped?: SkippedRows;
}

/** An operator's change of one row, or of a failed job. */
export interface Correction {
  collection: string;
  /** The key of the row, or the id of the job. An item has none. */
  key?: string;
  action: "set" | "patch" | "delete" | "retry";
  /** JSON: the whole row for "set", and an object with the changed fields for "patch". */
  value?: string;
  /** The stored value that the operator has seen. Absent for a new row. */
  seen?: { format: string; value: string; unreadable: boolean };
  /** A new row needs it in a service with several partitions. */
  "partition-key"?: string;
  /** The names of the objections that the operator has accepted. */
  accept?: string[];
}

/** The log entry that has applied a correction. */
export interface Corrected {
  index: string;
  /** Set if the console has chosen the partition of a new row. */
  partition?: number;
}

/** One change of a row. `before` and `after` are null if the row did not exist. */
export interface Change {
  time: string;
  index: string;
  /** The authenticated client or operator. */
  caller: string | null;
  user?: string;
  /** Such as "command", "timer" or "correction". */
  cause: string;
  command?: string | null;
  before: Entry | null;
  after: Entry | null;
}

/** The changes of a row that an archive has, newest first. */
export interface History {
  changes: Change[];
  /** The parameter `before` for earlier changes. */
  next?: string;
  searched: { from: string; to: string }[];
  /** The archive lacks entries between the searched times. */
  "has-gap": boolean;
  /** The archive begins before the searched times. */
  "has-earlier": boolean;
  /** The archive has the newest entries of the cluster. */
  "is-current": boolean;
  /** The number of other histories in the archive: from before a restore, or of other clusters. */
  "other-timelines": number;
}

/** A job is "pausing" between a failed attempt and the next one. */
export type JobState = "waiting" | "running" | "pausing" | "failed";

export type JobCounts = Record<JobState | "finished" | "workers", number> & {
  /** Idle sessions that have a capability, which a job may or may not need. */
  "possible-workers"?: number;
};

export interface Job {
  id: string;
  state: JobState;
  attempt: number;
  "attempts-left": number;
  /** The session of the worker. */
  worker: string | null;
  /** The error of the last failed attempt. */
  error: string | null;
  /** The end of the lease, or the time of the next attempt. */
  due: string | null;
  /** JSON. */
  payload: Excerpt;
}

/** A timer, or the next run of a schedule. */
export interface Timer {
  kind: string;
  name: string;
  key: string;
  due: string;
  "every-ms"?: number;
  /** The cron expression of a schedule. */
  expression?: string;
  "failing-since"?: string;
  error?: string;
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
  maximum?: number;
  oneOf?: Type[];
  anyOf?: Type[];
  properties?: Record<string, Type>;
  required?: string[];
  items?: Type;
  prefixItems?: Type[];
  /** In a command or query: the name of the response or answer to it. */
  "x-returns"?: string;
}

export type CallKind = "command" | "query";

/** The schema of a module. A command has a *response*, and a query has an *answer*. */
export interface Schema extends Partial<Record<CallKind | "response" | "answer", Type>> {
  $defs?: Record<string, Type>;
  /** The result of each command and query, by its name. */
  results?: Partial<Record<CallKind, Record<string, Type>>>;
  errors?: { name: string; code: number; description?: string; fields?: Type }[];
}
