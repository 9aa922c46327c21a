// The state versions from which a module can come, and to which it can go back.

import { Refusal } from "./errors.ts";
import type { Module } from "./module.ts";
import { registry } from "./registry.ts";
import type { Migration } from "./store/migration.ts";

/** A migration, and the state version on this module's side of it. */
interface DeclaredMigration {
  readonly migrate: Migration;
  readonly own: number;
}

type Migrations = ReadonlyMap<number, DeclaredMigration>;

/** The author's migrations, and the upgrades of the tables, which need no migration. */
export class StateVersions {
  readonly current: number;
  /** The state versions that differ from the current one only by upgrades, oldest first. */
  readonly upgradesFrom: number[] = [];
  /** The state versions to which the upgrades alone lead back. */
  readonly #goesBackTo: number[] = [];
  readonly #up: Migrations;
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
    const upgrades = registry.stored.flatMap(({ versions }) => versions?.upgrades ?? []);
    let goesBack = true;
    for (let earlier = stateVersion - 1; !this.#up.has(earlier); earlier--) {
      const step = upgrades.filter(({ version }) => version === earlier + 1);
      if (step.length === 0) break;
      this.upgradesFrom.unshift(earlier);
      goesBack &&= step.every(({ back }) => back) && !this.#down.has(earlier);
      if (goesBack) this.#goesBackTo.unshift(earlier);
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

  /** The upgrades are undone before the author's migration runs. */
  migrationDownTo(version: number): Migration {
    const migrate = this.#goesBackTo.includes(version) ? undefined : this.#find(this.#down, "to", version);
    return (cx, step) => {
      for (const collection of registry.collections) collection.undoUpgrades?.(version);
      return migrate?.(cx, step);
    };
  }

  /** Only one migration runs. So this refuses a migration that would leave out another one, or an upgrade. */
  #find(migrations: Migrations, direction: "from" | "to", other: number): Migration {
    const found = migrations.get(other);
    if (!found) throw new Refusal(Refusal.NO_MIGRATION, `no migration ${direction} state version ${other}`);
    const isSkipped = (version: number) => other < version && found.own <= version && version < this.current;
    const skipped = [...migrations.keys()].find(isSkipped);
    const whole = `${other}: { ${direction === "from" ? "to" : "from"}: ${this.current}, migrate }`;
    const refusal = (what: string, first: number) =>
      new Refusal(
        Refusal.NO_MIGRATION,
        `the migration ${direction} ${other} would skip ${what}: ` +
          `deploy state version ${first} first. If it goes all the way, write ${whole}`,
      );
    if (skipped !== undefined) throw refusal(`the one ${direction} ${skipped}`, skipped);
    // The migration writes rows of the newest version. On the way back, it reads them.
    for (const { versions } of registry.stored) {
      if (!versions || versions.newest <= found.own) continue;
      if (direction === "to" && versions.goesBackTo(other)) continue;
      throw refusal(`the upgrade to version ${versions.newest}`, found.own);
    }
    return found.migrate;
  }
}

function byVersion<Whole extends { migrate: Migration }>(
  migrations: Record<number, Migration | Whole>,
  ownVersion: (migration: Whole) => number,
): Migrations {
  const declared = new Map<number, DeclaredMigration>();
  for (const [key, migration] of Object.entries(migrations)) {
    const other = Number(key);
    if (typeof migration === "function") declared.set(other, { migrate: migration, own: other + 1 });
    else declared.set(other, { migrate: migration.migrate, own: ownVersion(migration) });
  }
  return declared;
}
