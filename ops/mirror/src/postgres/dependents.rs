//! Finds the objects of users that depend on a table of the mirror, and words the conflicts with them.
//!
//! PostgreSQL itself protects views, but drops indexes, triggers and grants without a word, together with their column.
//! It also passes each change of a column on to the tables that inherit it, and to the rows that other tables store.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::fmt;

use tokio_postgres::types::Type;

use super::catalog::OwnTable;
use super::connection::{Connection, Parameter};
use crate::{Error, Result};

#[derive(Debug, Clone)]
pub(super) struct Dependent {
    /// `None` if the object depends only on the table as a whole. An object that relies on whole rows is listed
    /// once for each column.
    pub(super) column: Option<String>,
    pub(super) kind: Kind,
    /// For example `view reports.sales`.
    description: String,
    /// The number of dependencies between the table and the object. A view of a view has 2.
    depth: i32,
    /// The statement that drops or detaches the object. `None` for an annotation, and for rare kinds of objects.
    removal: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// A view, or anything else that would lose values or give wrong results without the column.
    Reader,
    /// An object that needs the column to keep its type. PostgreSQL would rebuild statistics or the condition of an
    /// index with the casts of the old type, and queries would then not match. A trigger or rule would see NULL as the
    /// old value of each row.
    Typed,
    /// A B-tree of columns, which PostgreSQL rebuilds for any type.
    PlainIndex,
    /// A grant, a comment or a security label.
    Annotation,
}

/// A change of the module that the copy cannot follow, with the objects in its way.
#[derive(Debug)]
pub(super) struct Conflict {
    change: String,
    objects: Vec<Dependent>,
}

impl Dependent {
    pub(super) async fn all_of(
        connection: &Connection,
        path: &str,
        table: &OwnTable,
    ) -> Result<Vec<Self>> {
        let own_columns: Vec<_> = table.columns.iter().map(|column| &column.name).collect();
        let parameters: [Parameter<'_>; 2] =
            [(&path, Type::TEXT), (&own_columns, Type::TEXT_ARRAY)];
        let mut dependents = Vec::new();
        for row in connection.query(include_str!("dependents.sql"), &parameters).await? {
            let kind = match row.try_get("kind")? {
                "typed" => Kind::Typed,
                "plain index" => Kind::PlainIndex,
                "annotation" => Kind::Annotation,
                _ => Kind::Reader,
            };
            dependents.push(Self {
                column: row.try_get("column")?,
                kind,
                description: row.try_get("description")?,
                depth: row.try_get("depth")?,
                removal: row.try_get("removal")?,
            });
        }
        Ok(dependents)
    }
}

impl Conflict {
    /// Returns `None` if no dependent has one of the `kinds`.
    pub(super) fn new(change: String, dependents: &[Dependent], kinds: &[Kind]) -> Option<Self> {
        let in_the_way = dependents.iter().filter(|dependent| kinds.contains(&dependent.kind));
        let objects: Vec<_> = in_the_way.cloned().collect();
        (!objects.is_empty()).then_some(Self { change, objects })
    }
}

impl fmt::Display for Conflict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut names: Vec<_> = self.objects.iter().map(|one| one.description.as_str()).collect();
        names.dedup();
        write!(f, "{}, but is used by {}", self.change, names.join(", "))
    }
}

/// Rolls the transaction back if a foreign key has passed one of its writes to the tables at `paths` on to other rows.
/// A row also leaves the copy in a restore or a split, which no `ON DELETE CASCADE` is meant for.
pub(super) async fn refuse_cascades(connection: &Connection, paths: &[String]) -> Result<()> {
    let mut keys: Vec<String> = Vec::new();
    let mut removals: Vec<String> = Vec::new();
    let select = include_str!("cascades.sql");
    for row in connection.query(select, &[(&paths, Type::TEXT_ARRAY)]).await? {
        keys.push(row.try_get("description")?);
        removals.push(row.try_get("removal")?);
    }
    if keys.is_empty() {
        return Ok(());
    }
    connection.run("ROLLBACK").await?;
    Err(Error::database(format!(
        "the copy waits, because a foreign key would delete or change rows that refer to it: {}. \
         Save the definitions of these constraints. Then run: {}",
        keys.join(", "),
        removals.join(" ")
    )))
}

/// Describes the conflicts. The text ends with the statements that drop their objects, in an order that needs no
/// `CASCADE`.
pub(super) fn explain(conflicts: &[&Conflict]) -> String {
    let mut objects: Vec<_> = conflicts.iter().flat_map(|conflict| &conflict.objects).collect();
    objects.sort_by_key(|object| Reverse(object.depth));
    let mut seen = BTreeSet::new();
    let removals = objects.iter().filter_map(|object| object.removal.as_deref());
    let statements: Vec<_> = removals.filter(|statement| seen.insert(*statement)).collect();
    let changes: Vec<_> = conflicts.iter().map(ToString::to_string).collect();
    format!(
        "{}. Save the definitions and grants of these objects, to create them again after the next load. \
         Then run: {}",
        changes.join("; "),
        statements.join(" ")
    )
}
