//! A module's description of the data that it stores. The module returns it as JSON
//! (docs/internals/module-abi.md, "Stored types").

use serde::Deserialize;
use serde_json::Value;

use crate::change::DataPath;
use crate::declared::IndexOptions;

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Description {
    /// `rust` or `typescript`.
    pub(crate) language: String,
    pub(crate) collections: Vec<Collection>,
    /// The data that the module drops on purpose.
    #[serde(default)]
    pub(crate) dropped: Vec<DataPath>,
    /// If true, the module ignores any kind of timers that is not in `collections`.
    #[serde(default)]
    pub(crate) lists_timers: bool,
    /// If true, the module itself refuses to jump over a state version that has a migration of its own, such as from
    /// 1 to 3 without the migration to 2. Otherwise the check warns of such a jump.
    #[serde(default)]
    pub(crate) refuses_jumps: bool,
    /// The oldest state version from which the module needs no migration, but only upgrades of rows.
    pub(crate) upgrades_from: Option<u32>,
}

/// Timers have their own names, so a collection and a kind of timers can share a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Namespace {
    Data,
    Timers,
}

/// A named part of the data, such as a map or a table, or a kind of timers.
#[derive(Debug, Default, Deserialize)]
pub(crate) struct Collection {
    pub(crate) name: String,
    /// For example `map`, `index` or `timers`. Empty if the module does not describe its types.
    pub(crate) kind: String,
    /// In a stored key, the marker between the collection's name and the key of a row. Keys without this marker are
    /// bookkeeping of the module's library.
    #[serde(default)]
    pub(crate) rows: Vec<u8>,
    /// The types of the parts of a key, or of an index's field. Libraries before release 0.1.4 leave them out.
    pub(crate) key: Option<Vec<String>>,
    /// Only an index has this, from release 0.1.4 on.
    pub(crate) index: Option<IndexOptions>,
    /// True if operators may correct the rows.
    #[serde(default)]
    pub(crate) edits: bool,
    /// The encoding of the values, such as `json`.
    #[serde(default)]
    pub(crate) codec: String,
    /// The type of the values.
    #[serde(default)]
    pub(crate) value: Type,
    /// The version in which rows are written. `None` stands for 1.
    version: Option<u32>,
    #[serde(default)]
    upgrades: Vec<RowUpgrade>,
}

/// A function of the module that converts older rows to `version`.
#[derive(Debug, Deserialize)]
pub(crate) struct RowUpgrade {
    pub(crate) version: u32,
    /// The type of the rows that it reads.
    old: Type,
}

#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Type {
    Optional(Box<Type>),
    List(Box<Type>),
    Map(Box<Type>, Box<Type>),
    Tuple(Vec<Type>),
    Fields(Vec<Member>),
    Variants(Vec<Member>),
    Union(Vec<Type>),
    /// For example `u32`, `string` or `null`. `any` stands for a type that the module cannot describe.
    #[serde(untagged)]
    Scalar(String),
}

/// A field of a struct, or a variant of an enum. In JSON, it is the array `[names, type]`.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(from = "(Vec<String>, Type)")]
pub(crate) struct Member {
    /// The name and its aliases, in any order.
    pub(crate) names: Vec<String>,
    pub(crate) value_type: Type,
}

impl From<(Vec<String>, Type)> for Member {
    fn from((names, value_type): (Vec<String>, Type)) -> Self {
        Self { names, value_type }
    }
}

impl Member {
    pub(crate) fn shares_name_with(&self, other: &Self) -> bool {
        self.names.iter().any(|name| other.names.contains(name))
    }

    /// Returns the string that stands for a variant without content.
    pub(crate) fn name_as_json(&self) -> Option<Value> {
        self.names.first().cloned().map(Value::String)
    }
}

impl Default for Type {
    fn default() -> Self {
        Self::Scalar("any".to_owned())
    }
}

impl Description {
    pub(crate) fn find(&self, name: &str, namespace: Namespace) -> Option<&Collection> {
        self.collections
            .iter()
            .find(|collection| collection.name == name && collection.namespace() == namespace)
    }
}

impl Collection {
    /// Returns a collection of a module that does not describe its types.
    pub(crate) fn guessed(name: String, kind: &str) -> Self {
        Self { name, kind: kind.to_owned(), ..Self::default() }
    }

    pub(crate) fn version(&self) -> u32 {
        self.version.unwrap_or(1)
    }

    /// Returns the type with which this module reads the rows of `writer`, the same collection in another module.
    /// Rows of an older version are read with the input type of their first upgrade.
    pub(crate) fn type_for(&self, writer: &Self) -> &Type {
        match self.upgrade_for(writer) {
            Some(upgrade) => &upgrade.old,
            None => &self.value,
        }
    }

    /// Returns the first upgrade that the rows of `writer` need.
    pub(crate) fn upgrade_for(&self, writer: &Self) -> Option<&RowUpgrade> {
        self.upgrades.iter().find(|upgrade| upgrade.version > writer.version())
    }

    pub(crate) fn is_timers(&self) -> bool {
        self.kind == "timers"
    }

    pub(crate) fn namespace(&self) -> Namespace {
        if self.is_timers() { Namespace::Timers } else { Namespace::Data }
    }

    pub(crate) fn is_index(&self) -> bool {
        self.kind == "index"
    }

    pub(crate) fn is_json(&self) -> bool {
        self.codec == "json"
    }

    /// Returns true if a module can rebuild all entries from other data, so that they cannot be lost.
    pub(crate) fn is_derived(&self) -> bool {
        self.is_index() || self.kind == "sessions"
    }
}

impl Type {
    /// Returns true for the scalar with this name, such as `null`.
    pub(crate) fn is(&self, scalar: &str) -> bool {
        matches!(self, Self::Scalar(name) if name == scalar)
    }

    /// Returns true if the types are equal, and fully described. An undescribed part may hide a difference.
    pub(crate) fn is_known_to_equal(&self, other: &Self) -> bool {
        let mut is_described = true;
        self.walk("", &mut |_, part| is_described &= !part.is("any"));
        is_described && self == other
    }

    /// Calls `visit` for this type and for all types in it, each with its [`DataPath`]. A member with aliases is
    /// visited once for each name.
    pub(crate) fn walk<'a>(&'a self, path: &str, visit: &mut impl FnMut(&str, &'a Self)) {
        visit(path, self);
        match self {
            Self::Optional(inner) | Self::List(inner) => inner.walk(path, visit),
            Self::Map(_, value) => value.walk(&format!("{path}.*"), visit),
            Self::Tuple(items) | Self::Union(items) => {
                for item in items {
                    item.walk(path, visit);
                }
            }
            Self::Fields(members) | Self::Variants(members) => {
                for member in members {
                    for name in &member.names {
                        member.value_type.walk(&format!("{path}.{name}"), visit);
                    }
                }
            }
            Self::Scalar(_) => {}
        }
    }
}

/// Returns true for the name of a numeric scalar, such as `u8`, `i64` or `f32`.
pub(crate) fn is_number(scalar: &str) -> bool {
    matches!(scalar.as_bytes(), [b'u' | b'i' | b'f', b'0'..=b'9', ..])
}
