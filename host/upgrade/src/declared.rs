//! Asks the active module which collections, indexes and timers it declares, so that the admin API can show them.
//!
//! The module answers with the same description as for the check before a deployment
//! (specified in host/upgrade/src/description.rs).

use std::collections::BTreeMap;

use quorate_core::module::{ModuleHash, Modules};
use quorate_core::query;
use quorate_core::state::{Fault, StateView};
use quorate_schema::{Field, Type};
use serde::{Deserialize, Serialize};

use crate::description::{Collection, Description};
use crate::version::Version;

/// A collection, an index, or a kind of timers.
#[derive(Debug, Clone, Default)]
pub struct Declared {
    pub name: String,
    /// For example `map`, `jobs`, `index` or `timers`.
    pub kind: String,
    /// The stored key of a row consists of the collection's name, these bytes, and the row's own key. A stored key
    /// that lacks these bytes is not a row, but bookkeeping of the library.
    pub row_marker: Vec<u8>,
    /// The types of the parts of a key, or of an index's field. `None` if the library is that of release 0.1.3.
    pub key: Option<Vec<String>>,
    /// The encoding of the values, such as `json`.
    pub codec: String,
    /// The version in which rows are written.
    pub version: u32,
    /// True if operators may correct the rows.
    pub is_editable: bool,
    /// True for jobs that the module is known not to try again for an operator.
    pub forbids_retries: bool,
    /// Empty unless the values are objects in JSON.
    pub columns: Vec<Column>,
    /// The type in which rows are written.
    pub row_type: Type,
    /// True if the first name of each field is the one that rows get. serde does not tell a name from its aliases.
    pub lists_current_names_first: bool,
    /// Says which fields are dates, for example. The empty name stands for a value without fields.
    pub formats: BTreeMap<String, String>,
    /// Only an index has this.
    pub index: Option<IndexOptions>,
    /// True if the library can list the index entries of a row.
    pub lists_entries: bool,
}

impl Declared {
    /// Returns false for timers, and for the data that a module derives from other data.
    pub fn has_rows(&self) -> bool {
        !matches!(self.kind.as_str(), "index" | "sessions" | "timers")
    }

    /// Returns the types of all parts of a stored key. In an index, the key of the row follows the field.
    pub fn whole_key(&self, all: &[Self]) -> Option<Vec<String>> {
        let mut names = self.key.clone()?;
        if let Some(index) = &self.index {
            let table = all.iter().find(|table| table.name == index.table && table.has_rows())?;
            names.extend(table.key.clone()?);
        }
        Some(names)
    }

    /// Returns the type of the rows, in which a date, for example, is no longer just a string.
    pub fn row_type_with_formats(&self) -> Type {
        let formatted = |name: &str| self.formats.get(name).cloned().map(Type::Named);
        let Type::Object(mut fields) = self.row_type.clone() else {
            return formatted("").unwrap_or_else(|| self.row_type.clone());
        };
        for field in &mut fields {
            if let Some(ty) = formatted(&field.name) {
                field.ty = ty;
            }
        }
        Type::Object(fields)
    }
}

/// A field of the rows of a collection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Column {
    /// The name and its aliases, in any order.
    pub names: Vec<String>,
    /// A short text for people, such as `optional string`.
    #[serde(rename = "type")]
    pub type_name: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct IndexOptions {
    /// The table whose rows the index finds.
    pub table: String,
    pub unique: bool,
    /// A staged index is filled in the background, so it may lack rows.
    pub staged: bool,
}

/// Returns the declarations of the active module. Returns `None` if there is no module, or if it describes nothing.
///
/// This runs the module, and may have to load it first, so it blocks the thread.
pub fn collections(
    state: &dyn StateView,
    modules: &dyn Modules,
) -> Result<Option<Vec<Declared>>, Fault> {
    let Some(active) = query::active_module(state)? else { return Ok(None) };
    of_module(state, modules, active.hash)
}

/// Like [`collections`], for any module that is loaded, or stored in `state`.
pub fn of_module(
    state: &dyn StateView,
    modules: &dyn Modules,
    hash: ModuleHash,
) -> Result<Option<Vec<Declared>>, Fault> {
    let module = Version::load(state, modules, hash)?;
    if !module.is_described {
        return Ok(None);
    }
    let description = &module.description;
    Ok(Some(description.collections.iter().map(|one| declared(one, description)).collect()))
}

fn declared(collection: &Collection, description: &Description) -> Declared {
    let columns = match &collection.value {
        Type::Object(fields) if collection.is_json() => fields.iter().map(column).collect(),
        _ => Vec::new(),
    };
    Declared {
        name: collection.name.clone(),
        kind: collection.kind.clone(),
        row_marker: collection.rows.clone(),
        key: collection.key.clone(),
        codec: collection.codec.clone(),
        version: collection.version(),
        is_editable: collection.edits,
        forbids_retries: collection.retries == Some(false),
        columns,
        row_type: collection.value.clone(),
        lists_current_names_first: description.language == "typescript",
        formats: collection.formats.clone(),
        index: collection.index.clone(),
        lists_entries: description.lists_entries,
    }
}

fn column(field: &Field) -> Column {
    Column { names: field.names().map(str::to_owned).collect(), type_name: type_name(&field.ty) }
}

fn type_name(value_type: &Type) -> String {
    match value_type {
        Type::Optional(inner) => optional(&type_name(inner)),
        Type::List(item, _) => format!("list of {}", type_name(item)),
        Type::Map(..) => "map".to_owned(),
        Type::Tuple(_) => "tuple".to_owned(),
        Type::Object(_) => "object".to_owned(),
        Type::Enum(_) => "enum".to_owned(),
        // The library for TypeScript describes an optional value as a union with `null`.
        Type::OneOf(types) => match &types[..] {
            [inner, null] | [null, inner] if null.ty == Type::Null => {
                optional(&type_name(&inner.ty))
            }
            _ => "union".to_owned(),
        },
        scalar => scalar.scalar_name().unwrap_or("any").to_owned(),
    }
}

/// Puts `optional` before the name of a type, but not twice. That would happen to a TypeScript type that allows both
/// `undefined` and `null`.
fn optional(name: &str) -> String {
    format!("optional {}", name.trim_start_matches("optional "))
}
