//! A module's description of the data that it stores. The module returns it as JSON.
//!
//! # The calls
//!
//! Before a deployment, the host compares what the active and the new module store. It asks both through
//! `quorate_apply`, outside the log and over empty data. A call can use 4,000,000,000 fuel, and return 8 MiB. These
//! fields follow the header of the input, where `position` counts the described collections from 0:
//!
//! ```text
//! 16  describe types                       nothing
//! 17  rewrite values                       position u32, then for each value: length u32 | value
//! 18  show key                             position u32 | key
//! 20  rewrite values in their own version  as for tag 17
//! ```
//!
//! The first number is the *tag*, the kind of call. A *row upgrade* is a function of the module that converts a row of
//! an older version when it is read.
//!
//! - Tag 16 returns the description. A module that returns nothing is not compared.
//! - Tag 17 decodes each value, and encodes it again. The response has a length u32 and the bytes for each value, or
//!   only the length `0xffffffff` if the module cannot read the value.
//! - Tag 18 decodes a key, without the collection's name and the marker `rows` (see [`Collection::rows`]). The response
//!   has the types, a zero byte, and the key as text: `u32` and `12`, or `(string, u32)` and `("ann", 12)`. It is empty
//!   for a key of another type. The host compares the types as strings.
//! - Tag 20 is like tag 17, but runs no row upgrade: it reads a row with the type that the row's next upgrade takes.
//!   Only a table with a `version` gets this call.
//!
//! # The description
//!
//! ```text
//! {"language":"rust","dropped":["drafts"],"lists-timers":true,
//!  "collections":[{"name":"cards","kind":"map","rows":[],"codec":"json",
//!                  "value":{"fields":[[["title"],"string"],[["comment","remark"],{"optional":"string"}]]}}]}
//! ```
//!
//! [`Description`] and [`Collection`] explain the fields, which are in kebab-case. `language` selects the words of the
//! remedies. `dropped`, `lists-timers`, `refuses-jumps` and `upgrades-from` are optional. A collection has:
//!
//! - `name`. The keys of the collection, or of the timers, begin with it and a zero byte.
//! - `kind`: `map`, `set`, `item`, `sequence`, `jobs`, `session-map`, `topics`, `outbox` or `timers`. A module can
//!   rebuild the further kinds `index` and `sessions`.
//! - `codec`: `json`, `postcard` or `raw`.
//! - `value`, which is a type.
//! - Optionally `key`, a list of integer types, `bool`, `string`, `bytes`, `array-N`, `uuid`, `timestamp`, `date` and
//!   `date-time`. Any other name stands for an unknown encoding.
//! - Optionally `index`, such as `{"table":"cards","unique":false,"staged":false}`.
//! - Optionally `rows`, `edits`, `version`, and `upgrades` such as `[{"version":2,"old":TYPE}]`.
//!
//! A type has one of these forms:
//!
//! ```text
//! "null" "bool" "u8" to "u128" "i8" to "i128" "f32" "f64" "char" "string" "uuid" "bytes" "timestamp"
//! "any"                               an unknown type, or a recursive use of a type
//! {"optional":TYPE}  {"list":TYPE}  {"map":[KEY,VALUE]}  {"tuple":[TYPE,...]}
//! {"fields":[[NAMES,TYPE],...]}       a struct; NAMES lists the name and its aliases, in any order
//! {"variants":[[NAMES,TYPE],...]}     an enum
//! {"union":[TYPE,...]}                one of several types
//! ```
//!
//! In stored JSON, a variant of the type `"null"` is its name. Any other variant is an object with its name as the only
//! field.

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
    /// The *state version* numbers the layout of a module's data. If this is true, the module itself refuses to jump
    /// over a version that has a migration of its own, such as from 1 to 3 without the migration to 2. Otherwise the
    /// check warns of such a jump.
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
