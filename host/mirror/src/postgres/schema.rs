//! Creates the tables of the copy, and adapts them to a new module.
//!
//! The schema may also have the tables, views, columns and indexes of users. So the table [`TABLES`] lists what the
//! mirror has created, and the mirror drops nothing else, not even as a side effect.

use std::collections::BTreeMap;

use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

use super::columns::{Column, Columns, quoted, sql_name};
use crate::tables::Table;
use crate::{Error, Result};

/// Has the bookmark of each partition.
pub(super) const POSITION: &str = "_quorate_position";
const TABLES: &str = "_quorate_tables";

#[derive(Debug)]
pub(super) struct Schema {
    name: String,
    /// The name and the type of each column that the mirror has created, by the name of its table.
    tables: BTreeMap<String, BTreeMap<String, String>>,
    /// False if somebody has dropped or renamed a table or a column of the copy.
    pub(super) is_intact: bool,
}

impl Schema {
    /// Locks the schema for the life of the connection. Creates it if it is missing, and reads its tables.
    pub(super) async fn open(client: &Client, name: &str) -> Result<Self> {
        lock(client, name).await?;
        let mut schema = Self { name: name.to_owned(), tables: BTreeMap::new(), is_intact: true };
        // `IF NOT EXISTS` would need the right to create schemas even if this one exists.
        if client
            .query_opt("SELECT FROM pg_namespace WHERE nspname = $1", &[&name])
            .await?
            .is_none()
        {
            client.batch_execute(&format!("CREATE SCHEMA {}", quoted(name))).await?;
        }
        let position = schema.path(POSITION);
        let tables = schema.path(TABLES);
        // A `regclass` tells a table from a later one with the same name, and also survives a dump.
        let create = format!(
            "CREATE TABLE IF NOT EXISTS {position} (partition integer PRIMARY KEY, entry bigint NOT NULL, \
               time timestamptz NOT NULL, cursor text NOT NULL, owner text NOT NULL, \
               cluster text NOT NULL, endpoints text[] NOT NULL);
             CREATE TABLE IF NOT EXISTS {tables} (name text PRIMARY KEY, relation regclass NOT NULL, \
               columns text[] NOT NULL)"
        );
        client.batch_execute(&create).await?;

        let select = format!(
            "SELECT listed.name, column_name, format_type(atttypid, atttypmod)
             FROM {tables} AS listed CROSS JOIN unnest(listed.columns) AS column_name
             LEFT JOIN pg_attribute ON attname = column_name AND attrelid = listed.relation
               AND attrelid = to_regclass(format('%I.%I', $1::text, listed.name))"
        );
        for row in client.query(&select, &[&name]).await? {
            match row.try_get(2)? {
                Some(ty) => {
                    schema.tables.entry(row.try_get(0)?).or_default().insert(row.try_get(1)?, ty);
                }
                None => schema.is_intact = false,
            }
        }
        schema.is_intact &= !schema.tables.is_empty();
        Ok(schema)
    }

    pub(super) fn path(&self, name: &str) -> String {
        format!("{}.{}", quoted(&self.name), quoted(name))
    }

    pub(super) fn path_of(&self, table: &Table) -> String {
        self.path(&name_of(table))
    }

    /// Creates, changes and drops tables, until the copy has exactly these. Other objects and rights stay as they are.
    pub(super) async fn adapt(&mut self, client: &Client, tables: &[Table]) -> Result<()> {
        let mut existing = std::mem::take(&mut self.tables);
        for table in tables {
            let name = name_of(table);
            let wanted = Columns::of(table).all;
            let columns = match existing.remove(&name) {
                Some(columns) => alter(client, &self.path(&name), columns, &wanted).await?,
                None => create(client, &self.path(&name), &wanted).await?,
            };
            self.tables.insert(name, columns);
        }
        for (name, columns) in existing {
            let path = self.path(&name);
            check_unused(client, &path, None, &columns).await?;
            client.batch_execute(&format!("DROP TABLE {path}")).await?;
        }
        self.store(client).await
    }

    /// Returns the name that each of the `columns` has in the database. A column whose field the module now calls
    /// differently is renamed first, which keeps the views and indexes on it.
    pub(super) async fn follow_names(
        &mut self,
        client: &Client,
        table: &Table,
        columns: &Columns,
    ) -> Result<Vec<String>> {
        let path = self.path_of(table);
        let existing = self.tables.entry(name_of(table)).or_default();
        let mut names = Vec::new();
        let mut has_renamed = false;
        for column in &columns.all {
            let old = column.names.iter().find(|name| existing.contains_key(*name));
            let old = old.unwrap_or(&column.names[0]);
            let new = column.current_name.map_or(old, |position| &column.names[position]);
            if new != old {
                let rename =
                    format!("ALTER TABLE {path} RENAME {} TO {}", quoted(old), quoted(new));
                client.batch_execute(&rename).await?;
                existing.remove(old);
                existing.insert(new.clone(), column.ty.name().to_owned());
                has_renamed = true;
            }
            names.push(new.clone());
        }
        if has_renamed {
            self.store(client).await?;
        }
        Ok(names)
    }

    async fn store(&self, client: &Client) -> Result<()> {
        let tables = self.path(TABLES);
        client.batch_execute(&format!("DELETE FROM {tables}")).await?;
        for (name, columns) in &self.tables {
            let insert = format!("INSERT INTO {tables} VALUES ($1, $2::text::regclass, $3)");
            let columns: Vec<_> = columns.keys().collect();
            client.execute(&insert, &[name, &self.path(name), &columns]).await?;
        }
        Ok(())
    }
}

fn name_of(table: &Table) -> String {
    sql_name(&table.name, &[POSITION, TABLES])
}

/// Fails if another mirror holds the lock. Waits a moment, because a connection that was just closed may still hold it.
async fn lock(client: &Client, schema: &str) -> Result<()> {
    let hash = blake3::hash(format!("quorate mirror {schema}").as_bytes());
    let key = i64::from_be_bytes(*hash.as_bytes().first_chunk().expect("a hash has 32 bytes"));
    match client.batch_execute(&format!("SELECT pg_advisory_lock({key})")).await {
        Err(error) if error.code() == Some(&SqlState::LOCK_NOT_AVAILABLE) => {
            Err(Error::database(format!("another mirror writes to the schema {schema:?}")))
        }
        result => Ok(result?),
    }
}

/// Creates a table, and returns its columns. Fails if a table of a user has its name.
async fn create(
    client: &Client,
    path: &str,
    wanted: &[Column],
) -> Result<BTreeMap<String, String>> {
    let mut columns = BTreeMap::new();
    let mut definitions = String::new();
    for Column { names, ty, .. } in wanted {
        definitions += &format!("{} {}, ", quoted(&names[0]), ty.name());
        columns.insert(names[0].clone(), ty.name().to_owned());
    }
    // The default name of the index, such as `orders_pkey`, could be that of another collection. A table that a user
    // has renamed keeps its index, so the path alone is not enough either.
    let transaction: i64 = client.query_one("SELECT txid_current()", &[]).await?.try_get(0)?;
    let hash = blake3::hash(format!("{path} {transaction}").as_bytes()).to_hex();
    let create = format!(
        "CREATE TABLE {path} ({definitions} _partition integer, \
         CONSTRAINT _quorate_{} PRIMARY KEY (_key, _partition))",
        &hash[..16]
    );
    client.batch_execute(&create).await?;
    Ok(columns)
}

/// Gives a table the `wanted` columns instead of the `existing` ones, and returns them. The load then fills them.
async fn alter(
    client: &Client,
    path: &str,
    mut existing: BTreeMap<String, String>,
    wanted: &[Column],
) -> Result<BTreeMap<String, String>> {
    let own_columns = existing.clone();
    let mut columns = BTreeMap::new();
    let mut changes = Vec::new();
    for Column { names, ty, .. } in wanted {
        let ty = ty.name();
        let found = names.iter().find_map(|name| existing.remove_entry(name));
        let name = found.as_ref().map_or(&names[0], |(name, _)| name);
        match &found {
            Some((_, old_type)) if old_type == ty => {}
            // `ALTER TYPE` would rewrite the table, which then looks empty to each older snapshot.
            Some(_) => {
                check_unused(client, path, Some(name), &own_columns).await?;
                changes.push(format!("DROP {0}, ADD {0} {ty}", quoted(name)));
            }
            None => changes.push(format!("ADD {} {ty}", quoted(name))),
        }
        columns.insert(name.clone(), ty.to_owned());
    }
    for name in existing.keys() {
        check_unused(client, path, Some(name), &own_columns).await?;
        changes.push(format!("DROP {}", quoted(name)));
    }
    if !changes.is_empty() {
        client.batch_execute(&format!("ALTER TABLE {path} {}", changes.join(", "))).await?;
    }
    Ok(columns)
}

/// Fails if dropping a `column`, or else the whole table, would affect an object of a user. PostgreSQL itself protects
/// views, but drops indexes, triggers and added columns without a word.
async fn check_unused(
    client: &Client,
    path: &str,
    column: Option<&str>,
    own_columns: &BTreeMap<String, String>,
) -> Result<()> {
    let select = "
        WITH affected AS (
          SELECT attrelid, attnum, attname FROM pg_attribute
          WHERE attrelid = $1::text::regclass AND attnum > 0 AND NOT attisdropped AND coalesce(attname = $2::text, true))
        SELECT pg_describe_object(classid, objid, objsubid) FROM pg_depend
        WHERE refclassid = 'pg_class'::regclass AND refobjid = $1::text::regclass AND deptype <> 'i'
          AND ($2::text IS NULL OR refobjsubid IN (SELECT attnum FROM affected))
          AND (classid, objid) NOT IN (SELECT tableoid, oid FROM pg_constraint WHERE contype IN ('p', 'n'))
        UNION
        SELECT 'column ' || attname FROM affected WHERE attname <> '_partition' AND attname <> ALL($3::text[])";
    let own_columns: Vec<_> = own_columns.keys().collect();
    let rows = client.query(select, &[&path, &column, &own_columns]).await?;
    if rows.is_empty() {
        return Ok(());
    }
    let objects = rows.iter().map(|row| row.try_get(0)).collect::<Result<Vec<String>, _>>()?;
    let what = column.map_or_else(|| path.to_owned(), |name| format!("{path}.{}", quoted(name)));
    Err(Error::database(format!(
        "the copy waits until you drop what depends on {what}, which it no longer has: {}",
        objects.join(", ").replace("rule _RETURN on ", "")
    )))
}
