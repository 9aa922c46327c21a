// The versions of a table's rows, and the upgrades between them (specified in guest-sdk/src/store/table/row_versions.rs).
//
// An *upgrade* is the author's function from an old row to a new one. It runs whenever an old row is read.
//
// A row of version 1 is plain JSON. A later one begins with its version: `v2 {"room":"R1"}`. No JSON begins with
// `v`, so each row says by itself which upgrades it still needs.
//
// The *state version* of a module numbers the form of all its data. The version of a row is the state version at which
// the table last changed its type. So a table's versions can have gaps, such as 1, 2 and 5.

import { synchronous } from "../../context.ts";
import { FunctionFailed, malformedState, Refusal } from "../../errors.ts";
import { isolating } from "../../isolation.ts";
import { type Bytes, host, shortcut } from "../../runtime.ts";
import { OTHER } from "../../types/shape.ts";
import type { AnyType } from "../../types/type.ts";
import { fieldRulesOf, type Values, valuesOf } from "../collection.ts";
import { VALUE_BYTES_MAX, valueTooLarge } from "../store.ts";

type Conversion = (row: never) => unknown;

/** One direction of an upgrade. */
interface Direction {
  /** The codec of the rows before the conversion. */
  from: Values<unknown>;
  /** The codec of the rows after it. */
  to: Values<unknown>;
  readonly convert: (json: Bytes) => Bytes;
}

interface Upgrade {
  /** The version of the rows after this upgrade. */
  readonly version: number;
  readonly mark: Bytes;
  /** The type of the rows before it. */
  readonly oldType: AnyType;
  readonly forward: Conversion;
  readonly up: Direction;
  /** The inverse of `up`, for a rollback. */
  readonly down: Direction | undefined;
}

// `Bytes` is a string with one character for each byte, so the functions below can treat a stored row as text.
const LETTER_V = 118;

export function versionOf(stored: Bytes): number {
  return stored.charCodeAt(0) === LETTER_V ? Number(stored.slice(1, stored.indexOf(" "))) : 1;
}

export function withoutVersion(stored: Bytes): Bytes {
  return stored.charCodeAt(0) === LETTER_V ? stored.slice(stored.indexOf(" ") + 1) : stored;
}

/** Returns the bytes with which a row of this version begins. */
function markOf(version: number): Bytes {
  return version === 1 ? "" : `v${version} `;
}

function marked(mark: Bytes, json: Bytes): Bytes {
  const stored = mark + json;
  if (stored.length > VALUE_BYTES_MAX) throw valueTooLarge("a value", stored, VALUE_BYTES_MAX);
  return stored;
}

/** Reads rows of all the versions that a table has, and writes the newest one. */
export class RowVersions<V> implements Values<V> {
  /** The oldest version that the table can still read. */
  oldest = 1;
  /** The version in which rows are written. */
  newest = 1;
  /** The bytes with which a row of that version begins. */
  mark: Bytes = "";
  readonly upgrades: Upgrade[] = [];
  /** Decodes and encodes the JSON of the newest version, without a prefix such as `v2 `. */
  readonly json: Values<V>;
  readonly #table: string;
  readonly #type: AnyType<V>;
  /** The error message for an upgrade that uses anything besides its row, such as the time or other data. */
  readonly #impurity: string;

  constructor(table: string, type: AnyType<V>) {
    this.json = valuesOf(table, type);
    this.#table = table;
    this.#type = type;
    this.#impurity = `an upgrade of ${table} may use only its row: no time, random numbers or other data`;
  }

  /** Sets the oldest version, for a table whose earlier upgrades were removed from the code. */
  beginAt(version: number): void {
    if (this.upgrades.length > 0) throw new TypeError(`call version before the upgrades of ${this.#table}`);
    this.#advanceTo(version);
    this.oldest = version;
  }

  add(version: number, oldType: AnyType, forward: Conversion, back: Conversion | undefined): void {
    this.#advanceTo(version);
    const oldValues = valuesOf(this.#table, oldType);
    const previous = this.upgrades.at(-1);
    // The previous upgrade now produces the rows that this one reads.
    if (previous) previous.up.to = oldValues;
    if (previous?.down) previous.down.from = oldValues;
    const up = this.#direction(oldValues, forward, this.json, "the upgrade");
    const down = back && this.#direction(this.json, back, oldValues, "`back`");
    this.upgrades.push({ version, mark: this.mark, oldType, forward, up, down });
  }

  #advanceTo(version: number): void {
    // `>>> 0` changes every number that is not an unsigned integer of 32 bits.
    if (version !== version >>> 0 || version <= this.newest) {
      throw new TypeError(`the next version of ${this.#table} must be an integer above ${this.newest}`);
    }
    this.newest = version;
    this.mark = markOf(version);
  }

  readonly load = (key: Bytes): V | undefined => {
    const stored = host.get(key);
    return stored === undefined ? undefined : this.decode(stored);
  };

  readonly decode = (stored: Bytes): V => this.json.decode(this.upgraded(stored));

  readonly encode = (value: unknown): Bytes => marked(this.mark, this.json.encode(value));

  /** Returns a function that does the work of `general` in the runtime's C code, for a row of the newest version. */
  shortcut<F extends (...parameters: never[]) => unknown>(
    operation: QuorateOperation,
    general: F,
    keys?: { prefix: Bytes; shape: QuorateShape },
  ): F {
    const type = this.#type;
    const { prefix = "", shape = OTHER } = keys ?? {};
    return shortcut(operation, prefix, shape, type.shape, general, fieldRulesOf(type), this.mark);
  }

  /** Returns a stored row as JSON of the newest version. It fits into the store together with `mark`. */
  upgraded(stored: Bytes): Bytes {
    const { upgrades } = this;
    const hasMark = stored.charCodeAt(0) === LETTER_V;
    // Each call counts, because a deployment runs this three times for each row.
    const version = hasMark || this.oldest > 1 ? this.#knownVersionOf(stored) : 1;
    let json = hasMark ? withoutVersion(stored) : stored;
    for (let at = 0; at < upgrades.length; at++) {
      const upgrade = upgrades[at] as Upgrade;
      if (upgrade.version <= version) continue;
      json = upgrade.up.convert(json);
      // `marked` throws. Testing the length here saves a call for all other rows.
      if (upgrade.mark.length + json.length > VALUE_BYTES_MAX) marked(upgrade.mark, json);
    }
    return json;
  }

  /** Returns true if there are upgrades after the state version `target`, and each has a way back. */
  goesBackTo(target: number): boolean {
    const later = this.upgrades.filter(({ version }) => version > target);
    return this.oldest <= target && later.length > 0 && later.every(({ down }) => down);
  }

  /** Undoes the upgrades of a row after the state version `target`. Returns `undefined` if it has had none. */
  undone(stored: Bytes, target: number): Bytes | undefined {
    const version = this.#knownVersionOf(stored);
    if (version <= target) return undefined;
    let json = withoutVersion(stored);
    const { upgrades } = this;
    // In QuickJS, `for ... of` would take several times as long.
    for (let at = upgrades.length - 1; at >= 0; at--) {
      const upgrade = upgrades[at] as Upgrade;
      // The row has not had this upgrade yet.
      if (upgrade.version > version) continue;
      // All upgrades after `target` are undone, so the row now has the version that this upgrade produces.
      if (upgrade.version <= target) return marked(upgrade.mark, json);
      json = (upgrade.down as Direction).convert(json);
    }
    return marked(markOf(this.oldest), json);
  }

  /**
   * Makes a direction that runs the author's conversion on a row, isolated from all other rows. An exception becomes a
   * refusal instead of a trap, so that the check before a deployment can name the row.
   */
  #direction(from: Values<unknown>, conversion: Conversion, to: Values<unknown>, label: string): Direction {
    const convert = isolating(conversion, (json: Bytes): Bytes => {
      const row = direction.from.decode(json) as never;
      try {
        return direction.to.encode(synchronous(host.callPure(conversion, row, this.#impurity)));
      } catch (error) {
        if (error instanceof Refusal && error.code === Refusal.VALUE_TOO_LARGE) throw error;
        throw new FunctionFailed(malformedState(this.#table, `${label} fails with ${error}`).message);
      }
    });
    const direction: Direction = { from, to, convert };
    return direction;
  }

  #knownVersionOf(stored: Bytes): number {
    const version = versionOf(stored);
    if (version === this.newest || version === this.oldest) return version;
    if (this.upgrades.some((upgrade) => upgrade.version === version)) return version;
    throw malformedState(this.#table, `a row has version ${version}, which the table does not read`);
  }
}
