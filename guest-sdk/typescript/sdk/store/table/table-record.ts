// The stored record of a table's background work (table-background.ts): converting old rows to the newest version, and
// filling *staged* indexes, which cannot be read yet. Only a table whose rows have versions, or whose staged indexes
// are being filled, has a record. It tells the next deployment whether that work is finished.

import { Refusal } from "../../errors.ts";
import { type Bytes, host } from "../../runtime.ts";
import { put, remove } from "../store.ts";

/** The name of a table follows this prefix in the key of its record. */
export const RECORDS: Bytes = "quorate.tables\0";

/** Each activation rewrites this record. Reads of rows never depend on it. */
export interface TableRecord {
  /** No row has an earlier version than this one. */
  oldest: number;
  /** The version in which rows are written. */
  newest: number;
  /** The staged indexes that may still lack entries. */
  filling: string[];
  /** The number of rows that the background work has visited. */
  done: number;
  /** The number of rows to visit. The background work counts them in a pass of its own, before it updates any. */
  total: number;
}

export function readRecord(table: string): TableRecord | undefined {
  const stored = host.get(RECORDS + table);
  return stored === undefined ? undefined : (JSON.parse(stored) as TableRecord);
}

/** Stores the record. Deletes it instead if the table has neither upgrades nor an index to fill. */
export function writeRecord(table: string, record: TableRecord): void {
  if (record.newest === 1 && record.filling.length === 0) deleteRecord(table);
  else put(RECORDS + table, JSON.stringify(record));
}

export function deleteRecord(table: string): void {
  if (host.has(RECORDS + table)) remove(RECORDS + table);
}

/**
 * Tells the preparation that the migration has rebuilt the readable indexes of these tables. The list is stored as the
 * record of the empty name: the log index in eight bytes, and the names with zero bytes between them.
 */
export function noteRebuilds(logIndex: number, tables: string[]): void {
  if (tables.length > 0) put(RECORDS, encodeLogIndex(logIndex) + tables.join("\0"));
}

/** Older nodes try a migration at an index that is too large for a number. */
function encodeLogIndex(logIndex: number): Bytes {
  return host.toLittleEndian(Math.min(logIndex, Number.MAX_SAFE_INTEGER), 8);
}

export function wasRebuiltByMigration(table: string): boolean {
  return host.get(RECORDS)?.slice(8).split("\0").includes(table) ?? false;
}

export function forgetRebuilds(): void {
  deleteRecord("");
}

/** A preparation begins in the log entry that ends its migration. An older list is from nodes without a preparation. */
export function forgetEarlierRebuilds(): void {
  if (!host.get(RECORDS)?.startsWith(encodeLogIndex(host.index()))) forgetRebuilds();
}

/** Returns true if rows of an older version may still exist. */
export function isConverting(record: TableRecord): boolean {
  return record.oldest < record.newest;
}

export function hasWork(record: TableRecord): boolean {
  return isConverting(record) || record.filling.length > 0;
}

export function stillConverting(table: string): Refusal {
  return new Refusal(Refusal.WORK_PENDING, `the active module is still converting the rows of ${table}`);
}

/** Fails while a table has rows of several versions, because a migration would take them all for one type. */
export function requireOneVersion(table: string): void {
  const record = readRecord(table);
  if (record && isConverting(record)) throw stillConverting(table);
}
