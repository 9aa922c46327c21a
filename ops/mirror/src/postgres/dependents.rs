//! Finds the objects of users that depend on a table of the mirror, and words the conflicts with them.
//!
//! PostgreSQL itself protects views, but drops indexes, triggers and grants without a word, together with their column.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::fmt;

use tokio_postgres::types::Type;

use super::catalog::OwnTable;
use super::connection::{Connection, Parameter};
use crate::Result;

#[derive(Debug, Clone)]
pub(super) struct Dependent {
    /// `None` if the object depends only on the table as a whole.
    pub(super) column: Option<String>,
    pub(super) kind: Kind,
    /// For example `view reports.sales`.
    description: String,
    /// The number of dependencies between the table and the object. A view of a view has 2.
    depth: i32,
    /// The statement that drops the object. `None` for a grant, and for rare kinds of objects.
    removal: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// A view, or anything else that would give wrong results without the values.
    Reader,
    /// Statistics, or an index whose definition depends on the type. PostgreSQL would rebuild a condition with the
    /// casts of the old type, and queries would then not match it.
    TypedIndex,
    /// A B-tree of columns, which PostgreSQL rebuilds for any type.
    PlainIndex,
    Grant,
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
                "typed index" => Kind::TypedIndex,
                "plain index" => Kind::PlainIndex,
                "grant" => Kind::Grant,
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
