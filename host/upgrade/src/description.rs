//! A module's description of the data that it stores, and the calls with which the host asks for it.
//!
//! Before a deployment, the host compares the descriptions of the active and the new module, to find data that would be
//! lost. For example, this module has a map `cards`, and drops the data of `drafts` on purpose. A card has a `title`,
//! and an optional field that may be called `comment` or `remark`:
//!
//! ```text
//! {"language":"rust","dropped":["drafts"],
//!  "collections":[{"name":"cards","kind":"map","codec":"json",
//!                  "value":{"fields":[[["title"],"string"],[["comment","remark"],{"optional":"string"}]]}}]}
//! ```
//!
//! [`Description`] and [`Collection`] explain each field. In JSON, the names of the fields are in kebab-case.
//!
//! # Types
//!
//! The `value` of a collection is a type, which has one of these forms:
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
//!
//! # The calls
//!
//! The host calls the module's export `quorate_apply`, outside the log and over empty data. A number in the header of
//! the input, the *tag*, selects the call. Each call has the fuel of a command or more, and can return
//! 8 MiB. Below, `position` is the index of a collection in the description, so it is 0 for `cards`.
//!
//! Tag 16 asks for the description, and has no further input. A module that returns nothing is not compared.
//!
//! Tag 17 finds out what the module reads from stored cards. The module decodes each card, and encodes it again, so a
//! field that it does not know is missing from the result.
//!
//! ```text
//! input      position u32, then for each card: length u32 | stored bytes
//! response   for each card: length u32 | new bytes, or only the length 0xffffffff if the card cannot be read
//! ```
//!
//! Tag 18 shows a key as text. Its input is `position u32 | key`, where the key lacks the prefix that all rows of the
//! collection share. The response has the key's type, a zero byte and the key, such as `(string, u32)` and
//! `("ann", 12)`. The host compares these types as strings. The response is empty if the key cannot be decoded.
//!
//! Tag 27 goes to `quorate_migrate`, with the input `from u32 | to u32`, and may write. The module runs the first step of
//! a `repeatable` migration, and returns its *inputs*: a JSON array of the collections that it converts, with the types
//! that it expects there. A collection that it only renames or deletes has the kind `unread`.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use quorate_schema::Type;
use serde::Deserialize;

use crate::change::DataPath;
use crate::declared::IndexOptions;
pub(crate) use crate::objection::Namespace;

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Description {
    /// `rust` or `typescript`. A refusal suggests its remedies in the syntax of this language.
    pub(crate) language: String,
    pub(crate) collections: Vec<Collection>,
    /// The data that the module drops on purpose.
    #[serde(default)]
    pub(crate) dropped: Vec<DataPath>,
    /// The collections that a function names with `id_of`, and that accept a new row only where its id leads.
    /// Libraries before release 0.1.5 leave them out.
    #[serde(default)]
    pub(crate) called_by_id: Vec<String>,
    /// True if `collections` lists all kinds of timers that the module handles. The module ignores any other timer.
    #[serde(default)]
    pub(crate) lists_timers: bool,
    /// True if the module itself refuses a deployment that would skip one of its migrations. An example is a jump from
    /// *state version* 1 of its data layout to 3, without the migration to 2. If false, the host objects to such a jump.
    #[serde(default)]
    pub(crate) refuses_jumps: bool,
    /// True if the module [lists the index entries](quorate_core::data_check) of rows, and rebuilds each index that the
    /// host does not call valid.
    #[serde(default)]
    pub(crate) lists_entries: bool,
    /// The oldest state version from which the module needs no migration, but only upgrades of rows.
    pub(crate) upgrades_from: Option<u32>,
    /// The migrations that lead up to a state version. Libraries before release 0.1.6 leave them out, and so does a
    /// module in Rust without `#[module]`.
    pub(crate) migrations: Option<Vec<DeclaredMigration>>,
    /// Libraries before release 0.3.0 leave this out.
    #[serde(default)]
    pub(crate) repeatable: RepeatableMigrations,
}

/// The state versions from and to which the author has written a migration, such as `{"from":[1],"to":[]}`. The module
/// promises that the time and the random numbers of all steps depend only on the header of the first one.
#[derive(Debug, Default, Deserialize)]
pub(crate) struct RepeatableMigrations {
    pub(crate) from: Vec<u32>,
    pub(crate) to: Vec<u32>,
}

/// For example `{"from":1,"to":2,"fingerprint":"3f2a"}`.
#[derive(Debug, Deserialize)]
pub(crate) struct DeclaredMigration {
    pub(crate) from: u32,
    pub(crate) to: u32,
    /// A hash of the migration's own code. It leaves out the types of the collections, which change with later versions.
    pub(crate) fingerprint: Option<String>,
}

/// A named part of the data, such as a map or a table, or a kind of timers.
#[derive(Debug, Default, Deserialize)]
pub(crate) struct Collection {
    /// The keys of the collection, or of the timers, begin with this name and a zero byte.
    pub(crate) name: String,
    /// `map`, `set`, `item`, `sequence`, `jobs`, `session-map`, `topics`, `outbox`, `timers`, `index` or `sessions`.
    /// It is empty if the host has [guessed](Self::guessed) the collection, and could not tell its kind.
    pub(crate) kind: String,
    /// The bytes between the collection's name and the key of a row, in a stored key. A job queue has `[0]` here, which
    /// tells its jobs from the bookkeeping that the library stores under the same name.
    #[serde(default)]
    pub(crate) rows: Vec<u8>,
    /// The types of the parts of a key, or of an index's field. Libraries before release 0.1.4 leave them out.
    /// Each is an integer type, `bool`, `string`, `bytes`, `array-N`, `uuid`, `timestamp`, `date` or `date-time`. Any
    /// other name stands for an unknown encoding.
    pub(crate) key: Option<Vec<String>>,
    /// Only an index has this, from release 0.1.4 on: `{"table":"cards","unique":false,"staged":false}`.
    pub(crate) index: Option<IndexOptions>,
    /// Modules with the same fingerprint of a collection decode, upgrade and encode all its rows alike. With the same
    /// fingerprint of an index, they compute the same entries. A module that cannot promise this gives none.
    pub(crate) fingerprint: Option<String>,
    /// True if operators may correct the rows.
    #[serde(default)]
    pub(crate) edits: bool,
    /// False for jobs that operators may discard, but not try again. Libraries before release 0.3.0 leave it out.
    pub(crate) retries: Option<bool>,
    /// The encoding of the values: `json`, `postcard` or `raw`.
    #[serde(default)]
    pub(crate) codec: String,
    /// The type of the values.
    #[serde(default)]
    pub(crate) value: Type,
    /// The meaning of strings in JSON that `value` calls `string` or `any`: `date`, `date-time`, `decimal` or `uuid`.
    /// Each key is a field of the value, or is empty for a value without fields. A deployment does not compare them.
    /// Libraries before release 0.1.5 leave them out.
    #[serde(default)]
    pub(crate) formats: BTreeMap<String, String>,
    /// The smallest and the largest value of each integer that has less than the range of its type. The key is the field
    /// path without the collection, as in `{".seats":[0,10]}`. Only the library for TypeScript has such integers, and
    /// lists them from release 0.2.0 on.
    pub(crate) limits: Option<BTreeMap<String, [i64; 2]>>,
    /// The version in which rows are written. `None` stands for 1.
    version: Option<u32>,
    /// The conversions of older rows, such as `[{"version":2,"old":TYPE}]`.
    #[serde(default)]
    pub(crate) upgrades: Vec<RowUpgrade>,
}

/// A function of the module that converts older rows to `version`.
#[derive(Debug, Deserialize)]
pub(crate) struct RowUpgrade {
    pub(crate) version: u32,
    /// The type of the rows that it reads.
    pub(crate) old: Type,
    /// As for a [`DeclaredMigration`]. Only the library for TypeScript gives one, from release 0.3.0 on.
    pub(crate) fingerprint: Option<String>,
}

impl Description {
    pub(crate) fn find(&self, name: &str, namespace: Namespace) -> Option<&Collection> {
        self.collections
            .iter()
            .find(|collection| collection.name == name && collection.namespace() == namespace)
    }
}

impl Collection {
    /// Returns a collection whose name the host has found in the stored data, for a module that does not describe it.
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

    /// Returns the values that the integer at `path` can have, as far as they fit into 64 bits. Returns `None` if
    /// `scalar`, the name of its type, is not that of an integer.
    pub(crate) fn range_at(&self, path: &str, scalar: &str) -> Option<RangeInclusive<i128>> {
        let (sign, bits) = scalar.split_at_checked(1)?;
        let bits = bits.parse::<u32>().ok().filter(|bits| *bits > 0)?.min(64);
        let limits = self.limits.as_ref().zip(path.strip_prefix(&self.name));
        match (sign, limits.and_then(|(limits, field)| limits.get(field))) {
            ("u" | "i", Some([min, max])) => Some(i128::from(*min)..=i128::from(*max)),
            ("u", None) => Some(0..=(1 << bits) - 1),
            ("i", None) => Some(-(1 << (bits - 1))..=(1 << (bits - 1)) - 1),
            _ => None,
        }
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

    /// Returns false if the keys are all that the module stores here, or if the values are not its own.
    pub(crate) fn has_values(&self) -> bool {
        !self.is_derived() && !matches!(self.kind.as_str(), "set" | "topics" | "timers")
    }

    /// Returns true if a module can rebuild all entries from other data, so that they cannot be lost.
    pub(crate) fn is_derived(&self) -> bool {
        self.is_index() || self.kind == "sessions"
    }
}

/// Returns true for the name of a numeric scalar, such as `u8`, `i64` or `f32`.
pub(crate) fn is_number(scalar: &str) -> bool {
    matches!(scalar.as_bytes(), [b'u' | b'i' | b'f', b'0'..=b'9', ..])
}
