//! Creates the tables of the copy, and adapts them to a new module.
//!
//! The schema may also have the tables, views, columns and indexes of users. So the [`Catalog`] lists what the mirror has
//! created, and the mirror drops nothing else, not even as a side effect.

use std::collections::BTreeSet;

use quorate_runtime::drive::Driver;
use tokio_postgres::types::Type;

use super::catalog::{Catalog, OwnColumn, OwnTable, TABLES};
use super::columns::{Column, path, quoted, sql_name};
use super::connection::Connection;
use super::dependents::{self, Dependent};
use super::locks::{Mode, TableLock, lock_tables, wait_for_older_snapshots};
use super::plan::{self, Plan, Step};
use super::positions::{self, POSITION};
use crate::tables::Table;
use crate::{Error, Result};

/// The mirror's own tables and their indexes, whose names a collection cannot have.
const TAKEN: [&str; 4] = [POSITION, TABLES, "_quorate_position_pkey", "_quorate_tables_pkey"];

/// A field with a value that its column could not show, because an object of a user keeps the column's type.
#[derive(Debug)]
pub(super) struct Outgrown {
    pub(super) collection: String,
    /// As in [`Column::names`].
    pub(super) names: Vec<String>,
}

#[derive(Debug)]
pub(super) struct Schema {
    name: String,
    driver: Driver,
    catalog: Catalog,
    /// True if the transaction has changed `catalog`.
    is_changed: bool,
    /// True if the transaction is a load, which reads `catalog` again once it has its locks.
    is_load: bool,
    /// The names of the tables whose columns the transaction may rename, because it has locked or created them.
    alterable: BTreeSet<String>,
    /// The names of the tables that the transaction has created.
    created: BTreeSet<String>,
}

impl Schema {
    /// Creates the schema and the mirror's own tables if they are missing. The connection must have the schema's lock.
    pub(super) async fn open(connection: &Connection, name: &str, driver: Driver) -> Result<Self> {
        // `IF NOT EXISTS` would need the right to create schemas even if this one exists.
        let select = "SELECT FROM pg_namespace WHERE nspname = $1";
        if connection.query(select, &[(&name, Type::TEXT)]).await?.is_empty() {
            connection.run(&format!("CREATE SCHEMA {}", quoted(name))).await?;
        }
        let position = format!("{} ({})", path(name, POSITION), positions::DEFINITION);
        connection.run(&format!("CREATE TABLE IF NOT EXISTS {position}")).await?;
        Catalog::prepare(connection, name).await?;
        let catalog = Catalog::read(connection, name).await?;
        let name = name.to_owned();
        Ok(Self {
            name,
            driver,
            catalog,
            is_changed: false,
            is_load: false,
            alterable: BTreeSet::new(),
            created: BTreeSet::new(),
        })
    }

    pub(super) fn needs_load(&self) -> bool {
        self.catalog.needs_load
    }

    pub(super) fn path_of(&self, table: &Table) -> String {
        path(&self.name, &name_of(table))
    }

    /// Returns the paths of all tables that the mirror has created.
    pub(super) fn paths(&self) -> Vec<String> {
        let names = self.catalog.tables.iter().map(|own| own.name.as_str());
        names.chain([POSITION, TABLES]).map(|name| path(&self.name, name)).collect()
    }

    /// Returns true if the table has no rows from before the transaction, because that has created it.
    pub(super) fn is_new(&self, table: &Table) -> bool {
        self.created.contains(&name_of(table))
    }

    pub(super) fn own_table(&self, table: &Table) -> Result<&OwnTable> {
        let name = name_of(table);
        let found = self.catalog.tables.iter().find(|own| own.name == name);
        found.ok_or_else(|| {
            Error::database(format!("{TABLES} lacks {name:?}; delete the rows of {POSITION}"))
        })
    }

    /// Begins the transaction of a round.
    pub(super) async fn begin(&mut self, connection: &Connection) -> Result<()> {
        self.is_load = false;
        self.created.clear();
        connection.begin().await?;
        let misnamed = |table: &&OwnTable| table.columns.iter().any(|own| own.is_misnamed());
        let tables = self.catalog.tables.iter().filter(misnamed);
        self.alterable = tables.map(|table| table.name.clone()).collect();
        if self.alterable.is_empty() {
            return Ok(());
        }
        self.lock(connection).await
    }

    /// Begins the transaction of a load, and changes the copy until it has these tables.
    pub(super) async fn begin_load(
        &mut self,
        connection: &Connection,
        tables: &[Table],
        outgrown: &[Outgrown],
    ) -> Result<()> {
        self.is_load = true;
        self.created.clear();
        // The first plans only say what to lock. Until the locks are taken, users can add further objects.
        let plans = self.plan(connection, tables, outgrown).await?;
        if plans
            .iter()
            .flat_map(|plan| &plan.steps)
            .any(|step| matches!(step, Step::ChangeTypes(_)))
        {
            wait_for_older_snapshots(connection, &self.driver).await?;
        }
        let changed =
            self.catalog.tables.iter().zip(plans).filter(|(_, plan)| !plan.steps.is_empty());
        self.alterable = changed.map(|(table, _)| table.name.clone()).collect();
        connection.begin().await?;
        self.lock(connection).await?;
        let plans = self.plan(connection, tables, outgrown).await?;
        self.warn_of_postponed(&plans);

        for (before, plan) in std::mem::take(&mut self.catalog).tables.into_iter().zip(plans) {
            for step in &plan.steps {
                carry_out(connection, &self.name, &before.name, step).await?;
                if let Step::RenameTable(name) = step {
                    self.alterable.insert(name.clone());
                }
            }
            self.catalog.tables.extend(plan.table);
        }
        for table in tables {
            if self.own_table(table).is_err() {
                let created = self
                    .create(connection, table)
                    .await
                    .map_err(|error| error.in_table(&table.name))?;
                self.alterable.insert(created.name.clone());
                self.created.insert(created.name.clone());
                self.catalog.tables.push(created);
            }
        }
        self.is_changed = true;
        Ok(())
    }

    /// Notes that the rows have the field of a column under this name.
    pub(super) fn learn_name(&mut self, table: &Table, column: &str, name: &str) {
        let table_name = name_of(table);
        let tables = self.catalog.tables.iter_mut().filter(|own| own.name == table_name);
        for own in tables.flat_map(|own| &mut own.columns).filter(|own| own.name == column) {
            own.learn_name(name);
            self.is_changed = true;
        }
    }

    /// Gives the columns the names that the rows have shown, and stores the catalog. A table that is not locked keeps
    /// its names until the next round, because a lock after the first write could end in a deadlock.
    pub(super) async fn finish(&mut self, connection: &Connection) -> Result<()> {
        // A round locks a table only when it writes to it, so no earlier check would last.
        if !self.is_load {
            Catalog::check_names(connection, &self.name).await?;
        }
        let tables = self.catalog.tables.iter_mut();
        for table in tables.filter(|table| self.alterable.contains(&table.name)) {
            for own in table.columns.iter_mut().filter(|own| own.is_misnamed()) {
                let from = std::mem::replace(&mut own.name, own.field.clone());
                let step = Step::RenameColumn { from, to: own.name.clone() };
                carry_out(connection, &self.name, &table.name, &step).await?;
                self.is_changed = true;
            }
        }
        if std::mem::take(&mut self.is_changed) {
            self.catalog.store(connection, &self.name).await?;
        }
        Ok(())
    }

    /// Takes all the locks that the transaction will need.
    async fn lock(&self, connection: &Connection) -> Result<()> {
        let lock = |name: &str, mode| TableLock { path: path(&self.name, name), mode };
        let mut locks = vec![lock(POSITION, Mode::WriteAlone), lock(TABLES, Mode::Write)];
        for OwnTable { name, .. } in &self.catalog.tables {
            let is_altered = self.alterable.contains(name);
            locks.push(lock(name, if is_altered { Mode::Alter } else { Mode::Write }));
        }
        lock_tables(connection, locks, &self.driver).await
    }

    /// Reads the catalog again, and returns a plan for each of its tables. Fails if an object of a user is in the way.
    async fn plan(
        &mut self,
        connection: &Connection,
        tables: &[Table],
        outgrown: &[Outgrown],
    ) -> Result<Vec<Plan>> {
        self.catalog = Catalog::read(connection, &self.name).await?;
        let own_names = self.catalog.tables.iter().map(|own| own.name.clone());
        let taken: Vec<_> = own_names.chain(tables.iter().map(name_of)).collect();
        let mut plans = Vec::new();
        for own in &self.catalog.tables {
            let dependents =
                Dependent::all_of(connection, &path(&self.name, &own.name), own).await?;
            plans.push(match tables.iter().find(|table| name_of(table) == own.collection) {
                Some(table) => plan::adapt(own, &wanted_columns(table, outgrown), &dependents),
                None => plan::remove(own, &dependents, &taken),
            });
        }
        let obstacles: Vec<_> = plans.iter().flat_map(|plan| &plan.obstacles).collect();
        if !obstacles.is_empty() {
            let explanation = dependents::explain(&obstacles);
            return Err(Error::database(format!("the copy waits, because {explanation}")));
        }
        Ok(plans)
    }

    fn warn_of_postponed(&self, plans: &[Plan]) {
        let postponed: Vec<_> = plans.iter().flat_map(|plan| &plan.postponed).collect();
        if !postponed.is_empty() {
            tracing::warn!(
                "a column keeps its type, so the copy will stop at the first value that does not fit: {} \
                 DELETE FROM {};",
                dependents::explain(&postponed),
                path(&self.name, POSITION)
            );
        }
    }

    /// Fails if a table of a user has the name.
    async fn create(&self, connection: &Connection, table: &Table) -> Result<OwnTable> {
        let wanted = Column::all_of(table);
        let columns: Vec<_> = wanted.iter().map(|field| plan::main_column(field, None)).collect();
        let definitions: Vec<_> =
            columns.iter().map(|own| format!("{} {}", quoted(&own.name), own.ty)).collect();
        // The default name of the index, such as `orders_pkey`, could be that of another collection.
        let index = format!("_quorate_{}", hex::encode(self.driver.random::<8>()));
        let create = format!(
            "CREATE TABLE {} ({}, _partition integer, CONSTRAINT {index} PRIMARY KEY (_key, _partition))",
            self.path_of(table),
            definitions.join(", ")
        );
        connection.run(&create).await?;
        Ok(OwnTable { name: name_of(table), collection: name_of(table), columns })
    }
}

fn name_of(table: &Table) -> String {
    sql_name(&table.name, &TAKEN)
}

fn wanted_columns(table: &Table, outgrown: &[Outgrown]) -> Vec<Column> {
    let mut wanted = Column::all_of(table);
    for field in &mut wanted {
        field.is_outgrown =
            outgrown.iter().any(|one| one.collection == table.name && one.names == field.names);
    }
    wanted
}

async fn carry_out(connection: &Connection, schema: &str, table: &str, step: &Step) -> Result<()> {
    let statement = statement(&path(schema, table), step);
    connection.run(&statement).await.map_err(|error| error.in_table(table))
}

fn statement(table: &str, step: &Step) -> String {
    match step {
        Step::AddColumn { name, ty } => format!("ALTER TABLE {table} ADD {} {ty}", quoted(name)),
        Step::RenameColumn { from, to } => {
            format!("ALTER TABLE {table} RENAME {} TO {}", quoted(from), quoted(to))
        }
        Step::ChangeTypes(columns) => {
            let change =
                |own: &OwnColumn| format!("ALTER {} TYPE {} USING NULL", quoted(&own.name), own.ty);
            let changes: Vec<_> = columns.iter().map(change).collect();
            format!("ALTER TABLE {table} {}", changes.join(", "))
        }
        Step::DropColumn(name) => format!("ALTER TABLE {table} DROP {}", quoted(name)),
        Step::RenameTable(name) => format!("ALTER TABLE {table} RENAME TO {}", quoted(name)),
        // `TRUNCATE` would take the rows from older snapshots too.
        Step::DeleteRows => format!("DELETE FROM ONLY {table}"),
        Step::DropTable => format!("DROP TABLE {table}"),
    }
}
