//! The table [`TABLES`], which lists the tables and columns that the mirror has created.
//!
//! | format | a row has |
//! |---|---|
//! | 1 | the `name` of a table, its `relation`, and the names of its `columns` |
//! | 2 | also its `format`, and its `layout`, which is an [`OwnTable`] in JSON |
//! | 3 | the same, but a main column may have a different type than its field, and no column is a second one |
//!
//! A mirror that knows only format 1 can still use the table, and its rows get that number.
//!
//! In any format, `numbers` has the `attnum` of each column, which tells it from a user's later column of the same name.
//! Older mirrors ignore it, and write NULL.

use serde::{Deserialize, Serialize};
use tokio_postgres::Row;
use tokio_postgres::types::Type;

use super::columns::path;
use super::connection::{Connection, Parameter};
use crate::{Error, Result};

pub(super) const TABLES: &str = "_quorate_tables";
const FORMAT: i32 = 3;
/// The condition for a row of `pg_attribute` that has a listed name, but is not the mirror's column.
const IS_REPLACED: &str = "(attnum <> (numbers ->> attname::text)::smallint) IS TRUE";

#[derive(Debug, Default)]
pub(super) struct Catalog {
    pub(super) tables: Vec<OwnTable>,
    /// True if a table has an older format, or if somebody has dropped or changed a table or a column.
    pub(super) needs_load: bool,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct OwnTable {
    pub(super) name: String,
    /// The name that the table has while the module has its collection. A table that is set aside has a different one.
    pub(super) collection: String,
    pub(super) columns: Vec<OwnColumn>,
}

/// Columns of the key and of the mirror count as fields too. All names are valid in SQL.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct OwnColumn {
    pub(super) name: String,
    /// As `format_type` of PostgreSQL writes it.
    #[serde(rename = "type")]
    pub(super) ty: String,
    pub(super) role: Role,
    /// The present name of its field, or the last one.
    pub(super) field: String,
    /// All names of the field, from the oldest to the newest. Empty in format 1.
    pub(super) known_names: Vec<String>,
    /// Tells the column `value` of a whole row from that of a field with this name. Formats 1 and 2 do not say.
    pub(super) is_whole_row: Option<bool>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Role {
    /// Has the name and the values of its field.
    Main,
    /// Only in format 2: is set aside, but has the values of its field in an earlier type, for a view.
    Second,
    /// Is set aside, and has only NULL.
    Empty,
}

impl OwnColumn {
    /// Notes that rows have the field under this name.
    pub(super) fn learn_name(&mut self, name: &str) {
        self.known_names.retain(|known| known != name);
        self.known_names.push(name.to_owned());
        name.clone_into(&mut self.field);
    }

    pub(super) fn is_misnamed(&self) -> bool {
        self.role == Role::Main && self.name != self.field
    }
}

impl Catalog {
    /// Creates the table if it is missing, and adds the columns of the present format.
    pub(super) async fn prepare(connection: &Connection, schema: &str) -> Result<()> {
        let table = path(schema, TABLES);
        // A `regclass` tells a table from a later one with the same name, and also survives a dump.
        let create = format!(
            "CREATE TABLE IF NOT EXISTS {table} \
             (name text PRIMARY KEY, relation regclass NOT NULL, columns text[] NOT NULL)"
        );
        connection.run(&create).await?;
        // `IF NOT EXISTS` would wait for each running dump, even if the columns exist. A table without the column
        // `relation` belongs to a user.
        let select = "
            SELECT FROM pg_attribute WHERE attrelid = $1::regclass AND attname::text IN ('relation', $2)
            HAVING array_agg(attname::text) = '{relation}'";
        for (column, add) in [
            ("format", "ADD format integer NOT NULL DEFAULT 1, ADD layout jsonb"),
            ("numbers", "ADD numbers jsonb, ADD numbered_in oid"),
        ] {
            let parameters: [Parameter<'_>; 2] = [(&table, Type::TEXT), (&column, Type::TEXT)];
            if !connection.query(select, &parameters).await?.is_empty() {
                connection.run(&format!("ALTER TABLE {table} {add}")).await?;
            }
        }
        number_columns(connection, schema).await
    }

    /// Returns the listed tables and columns that still exist, with the types that they really have.
    pub(super) async fn read(connection: &Connection, schema: &str) -> Result<Self> {
        let select = format!(
            "SELECT name, format, layout::text, columns, ARRAY(
               SELECT format_type(atttypid, atttypmod)
               FROM unnest(columns) WITH ORDINALITY AS listed_column (column_name, position)
               LEFT JOIN pg_attribute ON attname = column_name AND attrelid = relation
                 AND attrelid = to_regclass(format('%I.%I', $1, name)) AND NOT {IS_REPLACED}
               ORDER BY position) AS types
             FROM ONLY {} ORDER BY name",
            path(schema, TABLES)
        );
        let mut catalog = Self::default();
        for row in connection.query(&select, &[(&schema, Type::TEXT)]).await? {
            let listed = listed_table(&row)?;
            let types: Vec<Option<String>> = row.try_get("types")?;
            let with_type = |(column, ty): (&OwnColumn, Option<String>)| {
                Some(OwnColumn { ty: ty?, ..column.clone() })
            };
            let columns = listed.columns.iter().zip(types).filter_map(with_type).collect();
            let found = OwnTable { columns, ..listed.clone() };
            catalog.needs_load |= found != listed || row.try_get::<_, i32>("format")? != FORMAT;
            if !found.columns.is_empty() {
                catalog.tables.push(found);
            }
        }
        catalog.needs_load |= catalog.tables.is_empty();
        Ok(catalog)
    }

    /// Fails if a listed name no longer leads to the table or column that the mirror has created. It may be a user's by now.
    pub(super) async fn check_names(connection: &Connection, schema: &str) -> Result<()> {
        let select = format!(
            "SELECT name FROM ONLY {} WHERE relation IS DISTINCT FROM to_regclass(format('%I.%I', $1, name))
               OR EXISTS (SELECT FROM pg_attribute WHERE attrelid = relation AND {IS_REPLACED})",
            path(schema, TABLES)
        );
        let Some(row) = connection.query(&select, &[(&schema, Type::TEXT)]).await?.pop() else {
            return Ok(());
        };
        connection.run("ROLLBACK").await?;
        let name: &str = row.try_get(0)?;
        Err(Error::database(format!(
            "somebody has dropped or renamed the table {name:?}, or replaced one of its columns"
        )))
    }

    pub(super) async fn store(&self, connection: &Connection, schema: &str) -> Result<()> {
        let catalog = path(schema, TABLES);
        connection.run(&format!("DELETE FROM ONLY {catalog}")).await?;
        let insert =
            format!("INSERT INTO {catalog} VALUES ($1, $2::regclass, $3, {FORMAT}, $4::jsonb)");
        for table in &self.tables {
            let names: Vec<_> = table.columns.iter().map(|column| &column.name).collect();
            let parameters: [Parameter<'_>; 4] = [
                (&table.name, Type::TEXT),
                (&path(schema, &table.name), Type::TEXT),
                (&names, Type::TEXT_ARRAY),
                (&serde_json::to_string(table).expect("a table has JSON"), Type::TEXT),
            ];
            connection.execute(&insert, &parameters).await?;
        }
        number_columns(connection, schema).await
    }
}

/// Fills `numbers` where it is missing, or comes from a dump. A restored table has a new OID, and lower numbers if it
/// had dropped columns. A replacement always has a higher number, so it stays foreign.
async fn number_columns(connection: &Connection, schema: &str) -> Result<()> {
    let update = format!(
        "UPDATE ONLY {} SET numbered_in = relation, numbers = (
           SELECT jsonb_object_agg(listed, coalesce(least(attnum, (numbers ->> listed)::smallint), 0))
           FROM unnest(columns) AS listed LEFT JOIN pg_attribute ON attrelid = relation AND attname = listed)
         WHERE numbered_in IS DISTINCT FROM relation",
        path(schema, TABLES)
    );
    connection.run(&update).await
}

fn listed_table(row: &Row) -> Result<OwnTable> {
    let name: String = row.try_get("name")?;
    let unknown = |what| {
        Error::Refused(format!(
            "{TABLES} lists the table {name:?} {what}: use a newer release of the mirror"
        ))
    };
    match row.try_get("format")? {
        // Without types, the table differs from the one that is found. The load then notes the aliases of its fields.
        1 => {
            let column = |name: String| OwnColumn {
                field: name.clone(),
                name,
                ty: String::new(),
                role: Role::Main,
                known_names: Vec::new(),
                is_whole_row: None,
            };
            let names: Vec<String> = row.try_get("columns")?;
            let columns = names.into_iter().map(column).collect();
            Ok(OwnTable { collection: name.clone(), name, columns })
        }
        2 | FORMAT => serde_json::from_str(row.try_get("layout")?)
            .map_err(|error| unknown(format!("with an unknown layout ({error})"))),
        format => Err(unknown(format!("in the unknown format {format}"))),
    }
}
