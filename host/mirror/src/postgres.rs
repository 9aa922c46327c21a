//! The target that keeps the copy in one schema of a PostgreSQL database.
//!
//! Names reach a statement only through [`quoted`], and values only as parameters.

mod cells;
mod columns;
mod connection;
mod schema;
mod tls;

use std::collections::BTreeSet;

use async_trait::async_trait;
use quorate_backup::{Bookmark, ClusterId, Contact};
use quorate_runtime::drive::Driver;
use tokio_postgres::Client;
use tokio_postgres::types::{ToSql, Type};

use crate::tables::{Page, Table};
use crate::target::{Position, Target};
use crate::{Error, Result};
use columns::{Columns, quoted};
pub use connection::Database;
use schema::{POSITION, Schema};

#[derive(Debug)]
pub struct Postgres {
    database: Database,
    schema_name: String,
    /// The addresses at which the mirror looks for partition 1.
    endpoints: Vec<String>,
    driver: Driver,
    session: Option<Session>,
    has_connected: bool,
    /// The tables for which the log has a warning about a row.
    warned_tables: BTreeSet<String>,
}

/// A connection that holds the lock of the schema.
#[derive(Debug)]
struct Session {
    client: Client,
    schema: Schema,
    /// Identifies the service, even after a restore: the public key of partition 1, or else its name.
    owner: String,
    endpoints: Vec<String>,
    /// The bookmarks that the database had after the last commit.
    bookmarks: Vec<Bookmark>,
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
            has_connected: false,
            warned_tables: BTreeSet::new(),
        })
    }

    fn session(&mut self) -> &mut Session {
        self.session.as_mut().expect("the target is open")
    }

    async fn open_session(&self, first: &Contact) -> Result<Session> {
        let client = self.database.connect(&self.driver).await?;
        let schema = Schema::open(&client, &self.schema_name).await?;
        let owner = first.owner.key.as_ref().unwrap_or(&first.owner.name).clone();
        let endpoints = self.endpoints.clone();
        let mut session = Session { client, schema, owner, endpoints, bookmarks: Vec::new() };
        session.bookmarks = session.stored_bookmarks().await?;
        session.check_successor(first.cluster).await?;
        Ok(session)
    }
}

#[async_trait(?Send)]
impl Target for Postgres {
    async fn open(&mut self, first: &Contact) -> Result<Vec<Bookmark>> {
        self.session = None;
        let session = self.open_session(first).await.map_err(|error| match error {
            // At the start, a wrong password or certificate is a mistake in the options. Later, it may pass.
            Error::Database { text, is_refusal: true } if !self.has_connected => {
                Error::Refused(text)
            }
            error => error,
        })?;
        self.has_connected = true;
        let bookmarks =
            if session.schema.is_intact { session.bookmarks.clone() } else { Vec::new() };
        self.session = Some(session);
        Ok(bookmarks)
    }

    async fn begin(&mut self) -> Result<()> {
        let session = self.session();
        session.client.batch_execute("BEGIN").await?;
        // An idle cluster gets here too, so the lag grows if the database is gone, or no longer has the copy.
        if session.stored_bookmarks().await? != session.bookmarks {
            return Err(Error::database(format!("somebody has changed the table {POSITION}")));
        }
        Ok(())
    }

    async fn begin_load(&mut self, tables: &[Table], partitions: u32) -> Result<()> {
        let Session { client, schema, bookmarks, .. } = self.session();
        client.batch_execute("BEGIN").await?;
        schema.adapt(client, tables).await?;
        for table in tables {
            let table = schema.path_of(table);
            client
                .batch_execute(&format!("DELETE FROM {table} WHERE _partition > {partitions}"))
                .await?;
        }
        bookmarks.clear();
        Ok(())
    }

    async fn write(&mut self, partition: u32, page: Page<'_>) -> Result<()> {
        self.session().delete(partition, &page).await?;
        if page.rows.is_empty() {
            return Ok(());
        }
        let columns = Columns::filled(page.table, &page.rows);
        if let Some(problem) = columns.first_problem()
            && self.warned_tables.insert(page.table.name.clone())
        {
            let name = &page.table.name;
            tracing::warn!("a row of {name:?} has its exact form only in _key and _raw: {problem}");
        }
        self.session().upsert(partition, page.table, &columns).await
    }

    async fn commit(&mut self, positions: &[Position]) -> Result<()> {
        let session = self.session();
        let bookmarks: Vec<_> = positions.iter().map(|position| position.bookmark).collect();
        if bookmarks != session.bookmarks {
            session.store(positions).await?;
        }
        session.client.batch_execute("COMMIT").await?;
        session.bookmarks = bookmarks;
        Ok(())
    }
}

impl Session {
    /// Returns no bookmarks if one of them is missing or unreadable.
    async fn stored_bookmarks(&self) -> Result<Vec<Bookmark>> {
        let table = self.schema.path(POSITION);
        let statement = format!("SELECT owner, cursor FROM {table} ORDER BY partition");
        let mut bookmarks = Vec::new();
        for row in self.client.query_typed(&statement, &[]).await? {
            let owner: &str = row.try_get(0)?;
            if owner != self.owner {
                return Err(Error::Refused(format!(
                    "the schema has the copy of the cluster {owner:?}, and this is {:?}: choose a \
                     different --schema, or delete the rows of {table} to replace the copy",
                    self.owner
                )));
            }
            bookmarks.push(row.try_get::<_, &str>(1)?.parse().ok());
        }
        Ok(bookmarks.into_iter().collect::<Option<_>>().unwrap_or_default())
    }

    /// Fails for a cluster with a new id, unless it has taken the place of the old one. A restore at other addresses may
    /// be a copy whose original still runs.
    async fn check_successor(&self, cluster: ClusterId) -> Result<()> {
        let table = self.schema.path(POSITION);
        let statement = format!(
            "SELECT array_to_string(endpoints, ',') FROM {table} \
             WHERE partition = 1 AND cluster <> $1 AND NOT endpoints && $2"
        );
        let parameters: [Parameter<'_>; 2] =
            [(&cluster.to_string(), Type::TEXT), (&self.endpoints, Type::TEXT_ARRAY)];
        let Some(row) = self.client.query_typed(&statement, &parameters).await?.pop() else {
            return Ok(());
        };
        let original: &str = row.try_get(0)?;
        Err(Error::Refused(format!(
            "the schema has the copy of the cluster at {original}, and this is a different one with the same \
             name: choose a different --schema, or delete the rows of {table} to replace the copy"
        )))
    }

    async fn store(&self, positions: &[Position]) -> Result<()> {
        let table = self.schema.path(POSITION);
        self.client.batch_execute(&format!("DELETE FROM {table}")).await?;
        for (partition, Position { cluster, bookmark, time_us }) in (1..).zip(positions) {
            let entry = bookmark.index;
            let statement = format!(
                "INSERT INTO {table} (partition, entry, time, cursor, owner, cluster, endpoints) \
                 VALUES ({partition}, {entry}, $1::timestamptz, $2, $3, $4, $5)"
            );
            let time = cells::of_micros(*time_us).text;
            let cursor = bookmark.to_string();
            let parameters: [Parameter<'_>; 5] = [
                (&time, Type::TEXT),
                (&cursor, Type::TEXT),
                (&self.owner, Type::TEXT),
                (&cluster.to_string(), Type::TEXT),
                (&self.endpoints, Type::TEXT_ARRAY),
            ];
            self.client.execute_typed(&statement, &parameters).await?;
        }
        Ok(())
    }

    /// Deletes the rows that the page has deleted, and those in its range that it does not have.
    async fn delete(&self, partition: u32, page: &Page<'_>) -> Result<()> {
        let table = self.schema.path_of(page.table);
        let delete = format!("DELETE FROM {table} WHERE _partition = {partition}");
        if !page.deleted.is_empty() {
            let statement = format!("{delete} AND _key = ANY($1)");
            self.client.execute_typed(&statement, &[(&page.deleted, Type::BYTEA_ARRAY)]).await?;
        }
        if let Some(range) = &page.range {
            let kept: Vec<&[u8]> = page.rows.iter().map(|row| &row.key[..]).collect();
            let statement = format!(
                "{delete} AND _key >= $1 AND ($2 IS NULL OR _key < $2) AND _key NOT IN (SELECT unnest($3))"
            );
            let parameters: [Parameter<'_>; 3] = [
                (&range.start, Type::BYTEA),
                (&range.end, Type::BYTEA),
                (&kept, Type::BYTEA_ARRAY),
            ];
            self.client.execute_typed(&statement, &parameters).await?;
        }
        Ok(())
    }

    /// Inserts or updates rows with one statement, which has an array of texts for each column.
    async fn upsert(&mut self, partition: u32, table: &Table, columns: &Columns) -> Result<()> {
        let names = self.schema.follow_names(&self.client, table, columns).await?;
        let list = |item: &dyn Fn(usize, String) -> String| {
            let items = names.iter().enumerate().map(|(at, name)| item(at, quoted(name)));
            items.collect::<Vec<_>>().join(", ")
        };
        let targets = list(&|_, name| name);
        let arrays = list(&|at, _| format!("unnest(${})::{}", at + 1, columns.all[at].ty.name()));
        let old = list(&|_, name| format!("stored.{name}"));
        let new = list(&|_, name| format!("excluded.{name}"));
        // A load leaves equal rows alone. `*<>` compares their bytes, so that 0 and -0 differ.
        let statement = format!(
            "INSERT INTO {} AS stored (_partition, {targets}) SELECT {partition}, {arrays} \
             ON CONFLICT (_key, _partition) DO UPDATE SET ({targets}) = ROW({new}) \
             WHERE ROW({old})::record *<> ROW({new})::record",
            self.schema.path_of(table)
        );
        let parameters: Vec<Parameter<'_>> =
            columns.all.iter().map(|column| (&column.cells as _, Type::TEXT_ARRAY)).collect();
        self.client.execute_typed(&statement, &parameters).await?;
        Ok(())
    }
}

type Parameter<'a> = (&'a (dyn ToSql + Sync), Type);
