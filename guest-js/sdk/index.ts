// The library for Quorate modules. The manual is docs/start/typescript.md in the repository of Quorate.

export { byteLength } from "./bytes.ts";
export type { Context, ReadContext, User } from "./context.ts";
export { defineError, Refusal } from "./errors.ts";
export { command, query } from "./functions.ts";
export { message } from "./messages/inbox.ts";
export { type Outbox, outbox } from "./messages/outbox.ts";
export type { Peer } from "./messages/records.ts";
export { type Capabilities, defineModule, type SessionEnd } from "./module.ts";
export type { Place } from "./place.ts";
export { type Requests, requests } from "./requests.ts";
export { type Item, item } from "./store/item.ts";
export type { Job, JobState, JobTotals } from "./store/job.ts";
export { type Jobs, jobs } from "./store/jobs.ts";
export { map, type StoredMap } from "./store/map.ts";
export { deleteCollection, type MigrationStep } from "./store/migration.ts";
export type { Patch } from "./store/patch.ts";
export type { Bounds, Range } from "./store/range.ts";
export { schedule } from "./store/schedules.ts";
export { type Sequence, sequence } from "./store/sequence.ts";
export { type StoredSet, set } from "./store/set.ts";
export { type Table, table } from "./store/table.ts";
export type { Index } from "./store/table-index.ts";
export { type Timers, timers } from "./store/timers.ts";
export type { TypedJobs } from "./store/typed-jobs.ts";
export type { Json } from "./types/containers.ts";
export { type Page, t } from "./types/t.ts";
export type { Infer, KeyType, Type } from "./types/type.ts";
