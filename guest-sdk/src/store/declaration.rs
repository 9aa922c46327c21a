//! Checks that a module lists each collection and index that it uses, and that their names are distinct.
//!
//! An author declares a collection as a constant, its *handle*, and also adds it by hand to the module's list,
//! `COLLECTIONS`. If the handle is missing there, a deployment would not check its data. If two handles have the same
//! name, they would overwrite each other's entries.

use std::panic::Location;

use crate::module::Module;
use crate::store::Name;
use crate::store::division::Rule;
use crate::store::migration::stored::Stored;

/// Identifies a handle by its name and its location in the source. The location tells a listed handle
/// from an unlisted one with the same name.
#[derive(Debug, Clone, Copy)]
pub struct Declaration {
    pub(super) name: Name,
    /// A hash of the name and the location.
    id: u64,
    /// False if the author forbids corrections by operators.
    pub(super) allows_edits: bool,
    /// What a split does with the collection.
    pub(crate) rule: Rule,
}

impl Declaration {
    /// Records where the author has declared the handle. For that, each function between the author's code and
    /// this one needs `#[track_caller]`.
    #[track_caller]
    pub(super) const fn new(name: &'static str) -> Self {
        let location = Location::caller();
        let line_and_column = (location.line() as u64) << 32 | location.column() as u64;
        let id = hash(hash(line_and_column, location.file()), name);
        Self { name: Name::new(name), id, allows_edits: true, rule: Rule::Undeclared }
    }

    pub(crate) const fn name(&self) -> &'static str {
        self.name.0
    }
}

impl PartialEq for Declaration {
    fn eq(&self, other: &Self) -> bool {
        self.id == other.id
    }
}

/// Continues the hash `start` with `text`, by FNV-1a. The multiplier in the loop is the prime of that algorithm.
const fn hash(start: u64, text: &str) -> u64 {
    // Spread the bits of `start`, which may be just a line and a column.
    let mut hash = start.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let mut rest = text.as_bytes();
    while let [first, tail @ ..] = rest {
        hash = (hash ^ *first as u64).wrapping_mul(0x0100_0000_01b3);
        rest = tail;
    }
    hash
}

pub(crate) fn is_listed<M: Module>(handle: &Declaration) -> bool {
    M::COLLECTIONS.iter().any(|collection| collection.declares(handle))
}

/// Panics if `M` uses a handle that it does not list. A `#[module]` calls this at each access.
pub(crate) fn assert_listed<M: Module>(handle: &Declaration) {
    // A module may still read or clear a collection that it has dropped.
    if !is_listed::<M>(handle) && !M::DROPPED.contains(&handle.name.0) {
        refuse_unlisted::<M>(handle.name.0);
    }
}

/// Panics unless `M` lists any handle with this name. A `#[module]` calls this before it stores a
/// value. So a dropped collection cannot be filled again.
pub(crate) fn assert_name_listed<M: Module>(handle: &Declaration) {
    if !M::COLLECTIONS.iter().any(|collection| collection.name() == handle.name.0) {
        refuse_unlisted::<M>(handle.name.0);
    }
}

/// Panics for a handle that is not listed. The message depends on whether a listed one has the same name.
#[cold]
fn refuse_unlisted<M: Module>(name: &str) {
    let is_taken = M::COLLECTIONS.iter().any(|other| other.name() == name || other.has_index(name));
    assert!(!is_taken, "two collections or indexes have the name `{name}`");
    panic!("add the collection {name:?} to #[module(collections(..))], or the index to its table");
}

/// Fails if two handles of `M` would share their entries or their timers.
pub(crate) fn check_distinct<M: Module>() -> Result<(), String> {
    let mut handles = Vec::new();
    let mut all: Vec<Stored> = Vec::new();
    for collection in M::COLLECTIONS {
        // The list may name the same constant twice, which is not a conflict.
        if !handles.contains(&collection.declaration()) {
            handles.push(collection.declaration());
            // `stored` describes the collection and each of its indexes.
            all.extend(collection.stored());
        }
    }
    check_names(&all)
}

fn check_names(all: &[Stored]) -> Result<(), String> {
    // Stored entries and timers have separate keys, so a map and timers may share a name.
    for (at, stored) in all.iter().enumerate() {
        let name = stored.name();
        for other in all[..at].iter().filter(|other| other.name() == name) {
            if stored.has_entries() && other.has_entries() {
                return Err(format!("two collections or indexes have the name `{name}`"));
            }
            if stored.has_timers() && other.has_timers() {
                return Err(format!("two timers or jobs have the name `{name}`"));
            }
        }
    }
    Ok(())
}
