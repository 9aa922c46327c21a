// Decides from which state versions a module can take over the data, and to which it can roll back.
//
// A *state version* numbers the format of the stored data.
//
// The data moves between state versions in two ways. A *migration* is a function of the author that converts the
// data while commands wait, and a deployment runs at most one. An *upgrade* converts the rows of one table when they
// are read (store/row-versions.ts), so versions that differ only by upgrades need no migration.

import { Refusal } from "./errors.ts";
import type { Module } from "./module.ts";
import { registry } from "./registry.ts";
import type { Migration } from "./store/migration.ts";

interface DeclaredMigration {
  readonly migrate: Migration;
  /** The state version at the migration's newer end. By default, a migration spans one version. */
  readonly newerEnd: number;
}

/** The key is the state version at a migration's older end. */
type Migrations = ReadonlyMap<number, DeclaredMigration>;

export class StateVersions {
  readonly current: number;
  /** The state versions that differ from the current one only by upgrades, oldest first. */
  readonly upgradesFrom: number[] = [];
  /** The state versions to which the upgrades alone lead back. */
  readonly #goesBackTo: number[] = [];
  /** The author's `migrateFrom`. */
  readonly #up: Migrations;
  /** The author's `migrateDownTo`. */
  readonly #down: Migrations;

  constructor({ stateVersion = 1, migrateFrom = {}, migrateDownTo = {} }: Module) {
    this.current = stateVersion;
    this.#up = byVersion(migrateFrom, (migration) => migration.to);
    this.#down = byVersion(migrateDownTo, (migration) => migration.from);
    for (const { name, versions } of registry.stored) {
      if (versions && versions.newest > stateVersion) {
        throw new TypeError(
          `the table ${name} has version ${versions.newest}, so increase stateVersion to that`,
        );
      }
    }
    this.#findUpgradePaths();
  }

  /** Walks back from the current version, as long as each step is made of upgrades and has no migration. */
  #findUpgradePaths(): void {
    const upgrades = registry.stored.flatMap(({ versions }) => versions?.upgrades ?? []);
    // A rollback by upgrades alone ends at the first step that has an upgrade without `back`, or a migration down.
    let canGoBack = true;
    for (let earlier = this.current - 1; !this.#up.has(earlier); earlier--) {
      const step = upgrades.filter(({ version }) => version === earlier + 1);
      if (step.length === 0) break;
      this.upgradesFrom.unshift(earlier);
      const lacksWayBack = step.some(({ back }) => !back);
      if (lacksWayBack || this.#down.has(earlier)) canGoBack = false;
      if (canGoBack) this.#goesBackTo.unshift(earlier);
    }
  }

  get migratesFrom(): number[] {
    return [...this.#up.keys(), ...this.upgradesFrom];
  }

  get migratesDownTo(): number[] {
    return [...this.#down.keys(), ...this.#goesBackTo];
  }

  migrationFrom(version: number): Migration {
    return this.#find(this.#up, "from", version);
  }

  /** Returns the migration for a rollback. It undoes the upgrades before the author's migration runs. */
  migrationDownTo(version: number): Migration {
    const migrate = this.#goesBackTo.includes(version) ? undefined : this.#find(this.#down, "to", version);
    return (cx, step) => {
      for (const collection of registry.collections) collection.undoUpgrades?.(version);
      return migrate?.(cx, step);
    };
  }

  /** Returns the migration from or to `olderEnd`. Refuses one that would skip another migration or an upgrade. */
  #find(migrations: Migrations, direction: "from" | "to", olderEnd: number): Migration {
    const found = migrations.get(olderEnd);
    if (!found) {
      throw new Refusal(Refusal.NO_MIGRATION, `no migration ${direction} state version ${olderEnd}`);
    }

    // The declaration of a migration that spans all versions, for the advice in the error.
    const whole = `${olderEnd}: { ${direction === "from" ? "to" : "from"}: ${this.current}, migrate }`;
    const refusal = (what: string, first: number) =>
      new Refusal(
        Refusal.NO_MIGRATION,
        `the migration ${direction} ${olderEnd} would skip ${what}: ` +
          `deploy state version ${first} first. If it goes all the way, write ${whole}`,
      );

    // A deployment runs only one migration. Say the module has version 3, and migrations from 1 to 2 and from 2 to 3.
    // Data of version 1 would get only the first of them.
    const isSkipped = (version: number) =>
      olderEnd < version && found.newerEnd <= version && version < this.current;
    const skipped = [...migrations.keys()].find(isSkipped);
    if (skipped !== undefined) throw refusal(`the one ${direction} ${skipped}`, skipped);

    // Say a migration ends at version 2, and a table has an upgrade to version 3. A table always writes its newest
    // version, so the migrated rows would count as version 3 without that upgrade. A rollback has the same problem in
    // reverse, unless the table can undo its upgrades first.
    for (const { versions } of registry.stored) {
      if (!versions || versions.newest <= found.newerEnd) continue;
      if (direction === "to" && versions.goesBackTo(olderEnd)) continue;
      throw refusal(`the upgrade to version ${versions.newest}`, found.newerEnd);
    }
    return found.migrate;
  }
}

/** Reads the option `migrateFrom` or `migrateDownTo`. A value is a function, or an object that names its newer end. */
function byVersion<Whole extends { migrate: Migration }>(
  migrations: Record<number, Migration | Whole>,
  newerEndOf: (migration: Whole) => number,
): Migrations {
  const declared = new Map<number, DeclaredMigration>();
  for (const [key, migration] of Object.entries(migrations)) {
    const olderEnd = Number(key);
    if (typeof migration === "function") {
      declared.set(olderEnd, { migrate: migration, newerEnd: olderEnd + 1 });
    } else {
      declared.set(olderEnd, { migrate: migration.migrate, newerEnd: newerEndOf(migration) });
    }
  }
  return declared;
}
