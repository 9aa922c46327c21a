//! Finds the part of a module to which a stored key belongs, and so how a split treats that key. A stored key begins
//! with the name of its collection, and a zero byte.
//!
//! A split divides a partition into two halves. The *staying* half remains in its cluster, and the *moving* half goes
//! to a new one.

use quorate_layout::key::{collection_in, encoded_key};
use quorate_layout::names;

use super::cannot_split;
use crate::error::{Error, Result};
use crate::module::Module;
use crate::store::division::{Division, OwnedJobs, OwnedRows, Rule};

/// The library's own records that both halves need. `quorate.tables` has the versions of the rows in each table, and
/// `quorate.moved` leads from the id of a row to the partition that has the row.
const COPIED_RECORDS: [&str; 2] = [names::TABLES, names::MOVED];
/// The progress of the messages that this partition has sent and received. The moving half needs none, because other
/// partitions know it as a new sender and receiver. Its feeds begin empty too.
const STAYING_RECORDS: [&str; 3] = [names::PAIRS, names::INBOX, names::FEEDS];
/// The library's own records that neither half gets.
pub(super) const SKIPPED_RECORDS: [&str; 6] = [
    // These three say which partition a cluster is (`place.rs`). The old values do not hold for a half.
    names::PLACE,
    names::UNUSED,
    names::HALVED,
    // Each half computes the counts and sums of its indexes from its own rows.
    names::TOTALS,
    // These notes about duplicate values serve only an index that is not in use yet.
    names::DUPLICATES,
    // The queue of outgoing messages must be empty before a split can finish.
    names::QUEUE,
];

/// The way in which a split treats a stored entry.
pub(super) enum Part<M: Module> {
    /// Both halves get the entry as it is.
    Copied,
    /// The staying half gets the entry as it is.
    Staying,
    /// An item (a single stored value) that is a sum. Each half computes it from its own rows.
    Sum,
    /// A row of this map, set or table. The collection says which half gets it.
    Rows(&'static dyn OwnedRows<M>),
    /// A job of this collection, or the collection's counters.
    Jobs(&'static dyn OwnedJobs<M>),
}

impl<M: Module> Part<M> {
    /// Fails for a key that the module does not know, or that a split skips.
    pub(super) fn of(key: &[u8]) -> Result<Self> {
        for collection in M::COLLECTIONS {
            if !has_name(key, collection.name()) {
                continue;
            }
            // `division` says which kind of collection this is. `rule` is what the author has declared for a split.
            match (collection.division(), collection.declaration().rule) {
                (Division::Sequence, _) | (Division::Item, Rule::Shared) => {
                    return Ok(Self::Copied);
                }
                (Division::Item, Rule::Summed) => return Ok(Self::Sum),
                (Division::Item, _) => return Ok(Self::Staying),
                (Division::Rows(rows), _) => return Ok(Self::Rows(rows)),
                (Division::Jobs(jobs), _) => return Ok(Self::Jobs(jobs)),
                // Keep looking: timers have no stored entries, and may share their name with a collection that does.
                (Division::Skipped | Division::Timers(_), _) => {}
            }
        }
        if has_any_name(key, &COPIED_RECORDS) {
            return Ok(Self::Copied);
        }
        // `DROPPED` names the collections of another version, whose data this module has given up.
        if has_any_name(key, &STAYING_RECORDS) || has_any_name(key, M::DROPPED) {
            return Ok(Self::Staying);
        }
        Err(unknown())
    }
}

/// Returns the error for a key whose collection the module does not know.
pub(super) fn unknown() -> Error {
    cannot_split("the module does not declare it: do so, or name it in `dropped`")
}

pub(super) fn has_name(key: &[u8], name: &str) -> bool {
    encoded_key(name, key).is_some()
}

pub(super) fn has_any_name(key: &[u8], names: &[&str]) -> bool {
    names.iter().any(|name| has_name(key, name))
}

/// Adds to an error the entry or timer that it is about.
pub(super) fn about<M: Module>(key: &[u8], error: &Error) -> Error {
    let name = collection_in(key).escape_ascii();
    let mut types = M::COLLECTIONS.iter().flat_map(|collection| collection.stored());
    let subject = match types.find_map(|stored| stored.row_text(key)) {
        Some(row) if !row.is_empty() => format!("{name} at the key {row}"),
        _ => name.to_string(),
    };
    Error::reserved(error.code(), format!("cannot split {subject}: {}", error.message()))
}
