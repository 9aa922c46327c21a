//! The target that keeps the copy in one schema of a PostgreSQL database.
//!
//! Names reach a statement only through [`quoted`], and values only as parameters. Each statement that reads or changes
//! rows says `ONLY`, because a table of a user may inherit from one of the mirror.
//!
//! | job | files |
//! |---|---|
//! | connect | `url.rs`, `database.rs`, `connection.rs`, `errors.rs` |
//! | check the certificate | `tls.rs`, `trust.rs`, `revocations.rs` |
//! | convert rows | `columns.rs`, `cells.rs` |
//! | follow a new module | `schema.rs` carries out a `plan.rs`, which spares the `dependents.rs`, under `locks.rs` |
//! | keep the mirror's own tables | `positions.rs`, `catalog.rs` |

mod catalog;
mod cells;
mod columns;
mod connection;
mod database;
mod dependents;
mod errors;
mod locks;
mod plan;
mod positions;
mod revocations;
mod schema;
mod tls;
mod trust;
mod url;

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::time::Duration;

use async_trait::async_trait;
use quorate_backup::Contact;
use quorate_runtime::drive::Driver;
use tokio_postgres::types::Type;

use crate::tables::{Page, Table};
use crate::target::{Access, Position, Target};
use crate::{Error, Result};
use catalog::OwnColumn;
use columns::{Batch, path, quoted};
use connection::{Connection, FIRST_DEADLINE, Parameter};
pub use database::Database;
use positions::{POSITION, Positions};
use schema::{Outgrown, Schema};

#[derive(Debug)]
pub struct Postgres {
    database: Database,
    schema_name: String,
    /// The addresses at which the mirror looks for partition 1.
    endpoints: Vec<String>,
    driver: Driver,
    session: Option<Session>,
    /// The connection, while another mirror has the schema.
    waiting: Option<Connection>,
    /// The [deadline](Connection::deadline) that the last session has left.
    deadline: Duration,
    has_connected: bool,
    /// The tables for which the log has a warning about a row, since the last load began.
    warned_tables: BTreeSet<String>,
    /// The fields whose types the next load must change. Without this list, each attempt would load all rows up to the
    /// same value.
    outgrown: Vec<Outgrown>,
}

/// A connection that holds the lock of the schema.
#[derive(Debug)]
struct Session {
    connection: Connection,
    schema: Schema,
    positions: Positions,
}

impl Postgres {
    /// # Errors
    /// If PostgreSQL allows no schema with this name.
    pub fn new(
        database: Database,
        schema: &str,
        endpoints: Vec<String>,
        driver: Driver,
    ) -> Result<Self> {
        if !(1..=columns::NAME_BYTES_MAX).contains(&schema.len()) || schema.starts_with("pg_") {
            let text = "the name of a schema has 1 to 63 bytes, and does not begin with pg_";
            return Err(Error::Refused(text.to_owned()));
        }
        Ok(Self {
            database,
            schema_name: schema.to_owned(),
            endpoints,
            driver,
            session: None,
            waiting: None,
            deadline: FIRST_DEADLINE,
            has_connected: false,
            warned_tables: BTreeSet::new(),
            outgrown: Vec::new(),
        })
    }

    fn session(&mut self) -> &mut Session {
        self.session.as_mut().expect("the target is open")
    }

    async fn open_session(&mut self, first: &Contact) -> Result<Access> {
        let connection = match self.waiting.take() {
            Some(connection) => connection,
            None => self.database.connect(&self.driver, !self.has_connected).await?,
        };
        connection.deadline.set(self.deadline);
        if !locks::lock_schema(&connection, &self.schema_name, &self.driver).await? {
            let positions = self.read_positions(&connection, first).await?;
            self.waiting = Some(connection);
            return Ok(Access::Occupied(positions.bookmarks));
        }
        let schema = Schema::open(&connection, &self.schema_name, self.driver.clone()).await?;
        let positions = self.read_positions(&connection, first).await?;
        let needs_load = schema.needs_load() || !self.outgrown.is_empty();
        let bookmarks = if needs_load { Vec::new() } else { positions.bookmarks.clone() };
        self.session = Some(Session { connection, schema, positions });
        Ok(Access::Granted(bookmarks))
    }

    async fn read_positions(&self, connection: &Connection, first: &Contact) -> Result<Positions> {
        let path = path(&self.schema_name, POSITION);
        Positions::read(connection, path, first, self.endpoints.clone()).await
    }

    /// Converts the cells of the columns that keep an earlier type. Fails at a value that does not fit.
    fn convert(&mut self, table: &Table, batch: &mut Batch) -> Result<()> {
        for column in &mut batch.columns {
            if !column.convert()
                && let Some(field) = column.field.take()
            {
                self.outgrown.push(Outgrown { collection: table.name.clone(), names: field.names });
                let OwnColumn { name, ty, .. } = &column.own;
                return Err(Error::database(format!(
                    "the copy waits, because a value does not fit the type {ty} of the column {name:?} of {:?}",
                    table.name
                )));
            }
        }
        Ok(())
    }
}

#[async_trait(?Send)]
impl Target for Postgres {
    async fn open(&mut self, first: &Contact) -> Result<Access> {
        if let Some(session) = self.session.take() {
            self.deadline = session.connection.deadline.get();
        }
        let access = self.open_session(first).await.map_err(|error| match error {
            // At the start, a wrong password or certificate is a mistake in the options. Later, it may pass.
            Error::Database { text, is_refusal: true } if !self.has_connected => {
                Error::Refused(text)
            }
            error => error,
        })?;
        self.has_connected = true;
        Ok(access)
    }

    async fn begin(&mut self) -> Result<()> {
        let Session { connection, schema, positions } = self.session();
        schema.begin(connection).await?;
        // An idle cluster gets here too, so the lag grows if the database is gone, or no longer has the copy.
        positions.check_unchanged(connection).await
    }

    async fn begin_load(&mut self, tables: &[Table], partitions: u32) -> Result<()> {
        let Session { connection, schema, positions } =
            self.session.as_mut().expect("the target is open");
        schema.begin_load(connection, tables, &self.outgrown).await?;
        positions.clear(connection).await?;
        for table in tables {
            let table = schema.path_of(table);
            let delete = format!("DELETE FROM ONLY {table} WHERE _partition > {partitions}");
            connection.run(&delete).await?;
        }
        self.warned_tables.clear();
        Ok(())
    }

    async fn write(&mut self, partition: u32, page: Page<'_>) -> Result<()> {
        if page.rows.is_empty() && page.deleted.is_empty() && page.range.is_none() {
            return Ok(());
        }
        let Session { connection, schema, .. } = self.session();
        locks::lock_for_writes(connection, schema.path_of(page.table)).await?;
        let in_table = |error: Error| error.in_table(&page.table.name);
        self.session().delete(partition, &page).await.map_err(in_table)?;
        if page.rows.is_empty() {
            return Ok(());
        }
        let schema = &mut self.session().schema;
        let mut batch = Batch::new(page.table, schema.own_table(page.table)?, &page.rows);
        for column in &batch.columns {
            if let Some(name) = column.new_name() {
                schema.learn_name(page.table, &column.own.name, name);
            }
        }
        self.convert(page.table, &mut batch)?;
        if let Some(problem) = batch.first_problem()
            && self.warned_tables.insert(page.table.name.clone())
        {
            let name = &page.table.name;
            tracing::warn!("a row of {name:?} has its exact form only in _key and _raw: {problem}");
        }
        self.session().upsert(partition, page.table, &batch).await.map_err(in_table)
    }

    async fn commit(&mut self, new_positions: &[Position]) -> Result<()> {
        let Session { connection, schema, positions } = self.session();
        schema.finish(connection).await?;
        positions.store(connection, new_positions).await?;
        dependents::refuse_cascades(connection, &schema.paths()).await?;
        connection.commit().await?;
        self.outgrown.clear();
        Ok(())
    }
}

impl Session {
    /// Deletes the rows that the page has deleted, and those in its range that it does not have.
    async fn delete(&self, partition: u32, page: &Page<'_>) -> Result<()> {
        let table = self.schema.path_of(page.table);
        let delete = format!("DELETE FROM ONLY {table} WHERE _partition = {partition}");
        if !page.deleted.is_empty() {
            let statement = format!("{delete} AND _key = ANY($1)");
            self.connection.execute(&statement, &[(&page.deleted, Type::BYTEA_ARRAY)]).await?;
        }
        if let Some(range) = page.range.as_ref().filter(|_| !self.schema.is_new(page.table)) {
            let kept: Vec<&[u8]> = page.rows.iter().map(|row| &row.key[..]).collect();
            let statement = format!(
                "{delete} AND _key >= $1 AND ($2 IS NULL OR _key < $2) AND _key NOT IN (SELECT unnest($3))"
            );
            let parameters: [Parameter<'_>; 3] = [
                (&range.start, Type::BYTEA),
                (&range.end, Type::BYTEA),
                (&kept, Type::BYTEA_ARRAY),
            ];
            self.connection.execute(&statement, &parameters).await?;
        }
        Ok(())
    }

    /// Writes the rows that differ, with one statement that has an array of texts for each column.
    async fn upsert(&self, partition: u32, table: &Table, batch: &Batch) -> Result<()> {
        let list = |item: &dyn Fn(usize, String) -> String| {
            let names = batch.columns.iter().map(|column| quoted(&column.own.name));
            names.enumerate().map(|(at, name)| item(at, name)).collect::<Vec<_>>().join(", ")
        };
        let row_of = |alias: &str| format!("ROW({})", list(&|_, name| format!("{alias}.{name}")));
        let names = list(&|_, name| name);
        let arrays = list(&|at, _| format!("unnest(${})::{}", at + 1, batch.columns[at].own.ty));
        let path = self.schema.path_of(table);
        // Without its alias, a table with the name `excluded` would be ambiguous.
        let mut statement = format!(
            "INSERT INTO {path} AS target (_partition, {names}) \
             SELECT {partition}, * FROM (SELECT {arrays}) AS given ({names})"
        );
        // A load writes each key once, so a new table has no row to compare with.
        if !self.schema.is_new(table) {
            // `ON CONFLICT` locks each row that it meets, which is a write, so equal rows must not get there. `*=`
            // compares bytes, so that 0 and -0 differ.
            statement += &format!(
                " WHERE (SELECT {}::record *= {}::record FROM ONLY {path} AS stored \
                         WHERE stored._key = given._key AND stored._partition = {partition}) IS NOT TRUE \
                 ON CONFLICT (_key, _partition) DO UPDATE SET ({names}) = {}",
                row_of("stored"),
                row_of("given"),
                row_of("excluded"),
            );
        }
        let parameters: Vec<Parameter<'_>> =
            batch.columns.iter().map(|column| (&column.cells as _, Type::TEXT_ARRAY)).collect();
        self.connection.execute(&statement, &parameters).await?;
        Ok(())
    }
}
