// The input with which the host calls an export (docs/internals/module-abi.md, "Input").

import { toText } from "./bytes.ts";
import { malformedPayload } from "./errors.ts";
import type { SessionEnd } from "./module.ts";
import { type Bytes, host } from "./runtime.ts";
import type { CapabilityList } from "./store/session-hooks.ts";

/** The reasons for the end of a session, by their number in the input. */
const SESSION_ENDS: SessionEnd[] = ["other", "expired", "closed-by-client", "closed-by-module", "too-slow"];

/** The tags that an export must tell apart. docs/internals/module-abi.md, "Input", has the fields of each. */
export const Tag = {
  command: 1,
  sessionCreated: 2,
  sessionExpired: 3,
  acknowledged: 4,
  timer: 5,
  migrationStep: 9,
  /** After a deployment: this session exists, but the module's data may lack it. */
  sessionExists: 12,
  /** After a deployment: the module's data has this session, but it has ended. */
  sessionGone: 13,
  /** Tell the next version of the module which indexes this one keeps. */
  describeIndexes: 15,
  /** List the collections with their types, for the check before a deployment. */
  describeTypes: 16,
  /** Decode values and encode them again. The input begins with the position of their collection in that list. */
  rewriteValues: 17,
  /** Show a key as text. The input begins with the position of its collection, as for `rewriteValues`. */
  showKey: 18,
  /** Report to operators which tables still upgrade their rows or fill an index. */
  describeBackgroundWork: 19,
  /** An operator corrects a row, or has a failed job tried again. */
  correction: 21,
  /** The three calls with which the host divides the data between two partitions (split/declarations.ts). */
  describeSplit: 22,
  findOwners: 23,
  adopt: 24,
  /** Check some rows of a table, and list their index entries. */
  listEntries: 25,
  /** Follows a `sessionExists` that has trapped. */
  sessionExistsUnchecked: 26,
  /** List the collections that a migration converts, with their old types. */
  describeInputs: 27,
  /** The simulator lists the rules, or runs one. */
  rules: 28,
} as const;

/** Reads the fields of the input in order. */
export class Input {
  offset = 0;

  /** Reads an unsigned integer of `width` bytes. */
  integer(width: number): number {
    return Number(host.fromLittleEndian(this.take(width), 0, width));
  }

  /** Reads a length, and then that many bytes. */
  bytes(): Bytes {
    return this.take(this.integer(4));
  }

  /** Reads a count, and then that many names with their values. */
  capabilities(): CapabilityList {
    const text = () => host.fromUtf8(this.bytes());
    return Array.from({ length: this.integer(4) }, () => [text(), text()]);
  }

  sessionEnd(): SessionEnd {
    return SESSION_ENDS[this.integer(1)] ?? "other";
  }

  rest(): Bytes {
    return host.input(this.offset);
  }

  /** Reads the rest as the argument of `init` or of a migration. */
  argument(): string {
    const text = toText(this.rest());
    if (text === undefined) throw malformedPayload("argument", "expected UTF-8");
    return text;
  }

  take(length: number): Bytes {
    this.offset += length;
    return host.input(this.offset - length, length);
  }
}
