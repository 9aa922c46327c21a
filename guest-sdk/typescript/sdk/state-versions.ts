// Decides from which state versions a module can take over the data, and to which it can roll back. A *state version*
// numbers the format of the stored data.
//
// Suppose that a module has had three state versions:
//
// - From 1 to 2, a *migration* converts all data while commands wait. Its *older end* is 1, and its *newer end* is 2.
//   A migration for the rollback from 2 to 1 has the same two ends.
// - From 2 to 3, an *upgrade* of a table converts each row when the row is read.
//
// Version 3 takes over data of version 2 at once, because the upgrade is enough. But it refuses data of version 1, so
// version 2 must be deployed first. A deployment runs at most one migration, and this one would skip the upgrade.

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
  /** The state versions to which a rollback needs no migration, because undoing upgrades is enough. */
  readonly #goesBackTo: number[] = [];
  /** The migrations for a deployment, from the author's `migrateFrom`. */
  readonly #up: Migrations;
  /** The migrations for a rollback, from the author's `migrateDownTo`. */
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

  /** Fills `upgradesFrom` and `#goesBackTo`. Each loop walks back from the current version, one step at a time. */
  #findUpgradePaths(): void {
    const upgrades = registry.stored.flatMap(({ versions }) => versions?.upgrades ?? []);
    const upgradesAfter = (earlier: number) => upgrades.filter(({ version }) => version === earlier + 1);

    const needsOnlyUpgrades = (earlier: number) => {
      if (this.#up.has(earlier)) return false;
      return upgradesAfter(earlier).length > 0;
    };
    for (let earlier = this.current - 1; needsOnlyUpgrades(earlier); earlier--) {
      this.upgradesFrom.unshift(earlier);
    }

    const needsOnlyUndoing = (earlier: number) => {
      if (!this.upgradesFrom.includes(earlier) || this.#down.has(earlier)) return false;
      // An upgrade can be undone only if it has the function `back`.
      return upgradesAfter(earlier).every(({ down }) => down);
    };
    for (let earlier = this.current - 1; needsOnlyUndoing(earlier); earlier--) {
      this.#goesBackTo.unshift(earlier);
    }
  }

  get migratesFrom(): number[] {
    return [...this.#up.keys(), ...this.upgradesFrom];
  }

  /** The migrations for a deployment, each with the two state versions between which it converts. */
  get migrations(): { from: number; to: number; migrate: Migration }[] {
    return [...this.#up].map(([from, { newerEnd, migrate }]) => ({ from, to: newerEnd, migrate }));
  }

  get migratesDownTo(): number[] {
    return [...this.#down.keys(), ...this.#goesBackTo];
  }

  /** The state versions from and to which the author has written a migration. */
  get ofMigrations(): { from: number[]; to: number[] } {
    return { from: [...this.#up.keys()], to: [...this.#down.keys()] };
  }

  migrationFrom(from: number, to: number): Migration {
    // The check of a deployment may run an older migration by itself, to see whether it has changed. That skips nothing.
    const declared = this.#up.get(from);
    return declared?.newerEnd === to ? declared.migrate : this.#find(this.#up, "from", from);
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

    // The author may have meant the migration to cover all versions up to the current one. The error shows how to
    // declare that: `1: { to: 3, migrate }` for a deployment, or `1: { from: 3, migrate }` for a rollback.
    const fieldOfNewerEnd = direction === "from" ? "to" : "from";
    const whole = `${olderEnd}: { ${fieldOfNewerEnd}: ${this.current}, migrate }`;
    const refusal = (what: string, first: number) =>
      new Refusal(
        Refusal.NO_MIGRATION,
        `the migration ${direction} ${olderEnd} would skip ${what}: ` +
          `deploy state version ${first} first. If it goes all the way, write ${whole}`,
      );

    const skipped = this.#skippedMigration(migrations, olderEnd, found.newerEnd);
    if (skipped !== undefined) throw refusal(`the one ${direction} ${skipped}`, skipped);
    const upgrade = this.#skippedUpgrade(direction, olderEnd, found.newerEnd);
    if (upgrade !== undefined) throw refusal(`the upgrade to version ${upgrade}`, found.newerEnd);
    return found.migrate;
  }

  /**
   * Returns the older end of another migration between `newerEnd` and the current version, if there is one.
   *
   * Say the module has version 3, and migrations between 1 and 2 and between 2 and 3. A deployment on data of version 1
   * would run only the first of them, and skip the second. So would a rollback to version 1.
   */
  #skippedMigration(migrations: Migrations, olderEnd: number, newerEnd: number): number | undefined {
    const laterOlderEnds = [...migrations.keys()].filter((version) => version > olderEnd);
    return laterOlderEnds.find((version) => newerEnd <= version && version < this.current);
  }

  /**
   * Returns the newest version of a table whose upgrade the migration between these ends would skip, if there is one.
   *
   * Say a migration ends at version 2, and a table has an upgrade to version 3. A table always writes its newest
   * version, so the migrated rows would count as version 3 without that upgrade. A rollback has the same problem in
   * reverse, unless the table can undo its upgrades first.
   */
  #skippedUpgrade(direction: "from" | "to", olderEnd: number, newerEnd: number): number | undefined {
    for (const { versions } of registry.stored) {
      if (!versions || versions.newest <= newerEnd) continue;
      const isUndoneFirst = direction === "to" && versions.goesBackTo(olderEnd);
      if (!isUndoneFirst) return versions.newest;
    }
    return undefined;
  }
}

/**
 * Reads the option `migrateFrom` or `migrateDownTo`. In `migrateFrom`, for example, `{ 1: migrate }` leads from version
 * 1 to 2, and `{ 1: { to: 3, migrate } }` from 1 to 3.
 */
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
