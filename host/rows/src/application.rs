//! [`Application`]: the data of a module, together with the module's declarations of its collections.
//!
//! With the declarations, the host can read rows, indexes, jobs and timers from the stored bytes, which are the same in
//! Rust and TypeScript (docs/internals/module-abi.md). `catalog.rs`, `rows.rs`, `search.rs`, `jobs.rs` and `timers.rs`
//! add the methods.
//!
//! A *state key* is a key of the replicated state. For the module's data, it is the byte `MODULE_DATA`, and then the
//! *stored key*: the name of a collection, a zero byte, and the encoded key.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_core::keys;
use quorate_core::state::{Fault, StateView};
use quorate_layout::key::stored_key;
use quorate_layout::names::RESERVED_PREFIX;
use quorate_upgrade::declared::Declared;

use crate::{DeclaredKeys, KeyTypes};

#[derive(Debug)]
pub struct Application {
    pub state: Arc<dyn StateView>,
    /// `None` if the module does not describe its data.
    pub declared: Option<Vec<Declared>>,
}

#[derive(Debug, PartialEq, Eq)]
pub enum ReadError {
    /// The request is wrong, for this reason.
    Invalid(String),
    /// The cluster still has the first core level, the replicated behaviour of release 0.1.0, which stores timers in
    /// another format.
    FirstLevel,
    Fault(Fault),
}

impl From<Fault> for ReadError {
    fn from(fault: Fault) -> Self {
        Self::Fault(fault)
    }
}

impl Application {
    pub(crate) fn declarations(&self) -> impl Iterator<Item = &Declared> {
        self.declared.iter().flatten()
    }

    pub fn declared_keys(&self) -> DeclaredKeys {
        DeclaredKeys::new(self.declared.as_deref().unwrap_or_default())
    }

    /// Finds a collection or an index. Skips the declarations of timers, because timers have a separate namespace.
    pub(crate) fn find(&self, name: &str) -> Option<&Declared> {
        self.declarations().find(|declared| declared.name == name && declared.kind != "timers")
    }
}

/// Returns `None` if the types are unknown.
pub(crate) fn key_types(declared: &Declared) -> Option<KeyTypes> {
    KeyTypes::new(declared.key.as_deref()?)
}

/// Returns the length of the field with which an entry of `index` begins, if the types tell.
pub fn field_bytes(index: &Declared, entry: &[u8]) -> Option<usize> {
    let mut row_key = entry;
    key_types(index)?.decode(&mut row_key)?;
    Some(entry.len() - row_key.len())
}

/// Returns the state key that consists of the name of a collection, a zero byte, and `rest`.
pub(crate) fn state_key(name: &str, rest: &[u8]) -> Vec<u8> {
    keys::module_entry(&stored_key(name, rest))
}

/// Returns the prefix of the state keys of the rows, or of the entries of an index. A collection that also stores
/// bookkeeping, such as one of jobs, begins the keys of its rows with a `row_marker`.
pub(crate) fn rows_prefix(declared: &Declared) -> Vec<u8> {
    state_key(&declared.name, &declared.row_marker)
}

/// Stands in for the declaration of a collection that has data, but that the module does not declare.
pub(crate) fn undeclared(name: &str) -> Declared {
    Declared {
        name: name.to_owned(),
        kind: "unknown".to_owned(),
        version: 1,
        ..Declared::default()
    }
}

pub(crate) fn is_library_name(name: &str) -> bool {
    name.starts_with(RESERVED_PREFIX)
}

/// Lists the valid names in an error, as `the indexes are: a, b` or `there are no indexes`.
pub(crate) fn valid_names(plural: &str, names: impl IntoIterator<Item = String>) -> String {
    let names = Vec::from_iter(BTreeSet::from_iter(names));
    if names.is_empty() {
        return format!("there are no {plural}");
    }
    format!("the {plural} are: {}", names.join(", "))
}
