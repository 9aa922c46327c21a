//! Brings the collections up to date when this module replaces a different version.
//!
//! The previous version may have lacked an index or a whole collection. It has then written rows, and
//! handled sessions and timers, without the collections of this version knowing. So at an activation,
//! the host calls [`describe`] on the previous version, and passes the result to [`prepare`] of the
//! new one. The preparation runs in steps, each of which is a log entry.
//!
//! This file also answers the host's question about the background work of tables ([`describe_background_work`]).
//!
//! # The calls
//!
//! The host calls the export `_quorate_prepare` whenever a module replaces another version and keeps the data: after
//! the migration, or at once if the state version is the same. Older nodes refuse an unknown export that begins with
//! `quorate_`, so this name begins with an underscore. They never call the export, nor does a cluster whose feature
//! level of `core` is below 5.
//!
//! The *tag* in the header of the input says which call it is. These fields follow the header:
//!
//! ```text
//! tag 15, to the old module   nothing
//! tag 11, to the new module   length u32 | description | cursor
//! ```
//!
//! As in a migration, each step but the last returns a *cursor*, which tells the next step where to continue. The first
//! cursor is empty. Only the last step can emit *effects*, such as timers and requests, and the effects of the
//! migration wait for that step. If a step fails, the migration is undone too, and the old module stays active.
//!
//! Before each step, the host sends tag 15 to the old module, and drops any changes. The response is the *description*
//! that the new module gets. The description is empty if that call fails, or if the state versions differ. From core
//! level 8 on, there is one exception: the new module also gets the description after a migration whose first step
//! writes nothing and responds with `unchanged`.
//!
//! # The description
//!
//! The libraries for Rust and TypeScript list the module's indexes. Each index is encoded like the key
//! `(table, index, unique)`:
//!
//! - An index with *totals* also counts or sums its entries. For such an index, the name of the table is followed by a
//!   zero byte, and by `count`, `sum`, `count ranges` or `sum ranges`.
//! - For an index that is still being filled in the background, the name of the table is empty.
//! - A list that has indexes ends with `("", "", false)`. This says that the module can take over an index that had
//!   totals.

use crate::context::Context;
use crate::error::Result;
use crate::module::Module;
use crate::session::SessionId;
use crate::store::budget::Budget;
use crate::store::session_hooks::session_after;
use crate::store::{EncodeKey, Key, Store};
use crate::wire::Returned;

/// The name of a table, the name of its index, and whether the index is unique. It is a tuple
/// because module versions exchange it in the encoding of keys. For an index with totals, a zero byte and their kind
/// follow the name of the table.
pub(super) type IndexDescription = (String, String, bool);

/// Describes a *staged* index, which is filled in the background, while it is still incomplete. No table has an empty
/// name, so even older libraries do not mistake this description for a complete index.
pub(super) fn unfinished(index: &str) -> IndexDescription {
    (String::new(), index.to_owned(), false)
}

/// Follows the indexes in a description, and says that the module can take over an index that had totals. The
/// libraries up to 0.1.3 cannot, because they refuse entries with values.
fn knows_totals() -> IndexDescription {
    (String::new(), String::new(), false)
}

/// The indexes of the replaced module. The list is empty if a migration has changed the data.
#[derive(Debug)]
pub struct PreviousIndexes(Vec<IndexDescription>);

impl PreviousIndexes {
    /// Returns true if the replaced module has kept this index complete.
    pub(super) fn kept(&self, index: &IndexDescription) -> bool {
        self.0.contains(index)
    }

    /// Returns true if the replaced module has an index with this name, and its library is too old to take the index
    /// back in a rollback once it has totals.
    pub(super) fn prevents_totals(&self, index: &str) -> bool {
        let has_index = self.0.iter().any(|(_, name, _)| name == index);
        has_index && !self.0.contains(&knows_totals())
    }

    /// Returns true if the replaced module is still filling this staged index.
    pub(super) fn is_filling(&self, index: &str) -> bool {
        self.0.contains(&unfinished(index))
    }
}

/// Tells the next version which indexes this one keeps up to date.
pub(crate) fn describe<M: Module>(store: Store<'_>) -> Result<Returned> {
    let mut description = Vec::new();
    for collection in M::COLLECTIONS {
        for index in collection.indexes(store)? {
            index.encode(&mut description);
        }
    }
    if !description.is_empty() {
        knows_totals().encode(&mut description);
    }
    Ok(Returned::Response(description))
}

/// Tells operators what the tables do in the background.
pub(crate) fn describe_background_work<M: Module>(store: Store<'_>) -> Result<Returned> {
    let mut tables = Vec::new();
    for collection in M::COLLECTIONS {
        if let Some(json) = collection.background_work(store)? {
            tables.push(json);
        }
    }
    Ok(Returned::Response(format!("[{}]", tables.join(",")).into_bytes()))
}

/// Runs a step of `_quorate_prepare`. The cursor says where the previous step has stopped: the
/// position of a collection in the module's list, followed by a stored key.
pub(crate) fn prepare<M: Module>(
    cx: &mut Context<'_, M>,
    mut description: &[u8],
    mut cursor: &[u8],
) -> Result<Returned> {
    let indexes = std::iter::from_fn(|| IndexDescription::decode(&mut description));
    let previous = PreviousIndexes(indexes.collect());
    // The cursor of the first step is empty.
    let first = u32::decode(&mut cursor).unwrap_or(0);
    let mut budget = Budget::STEP;
    for (position, collection) in (0_u32..).zip(M::COLLECTIONS).skip(first as usize) {
        // The stored key applies only to the first collection of this step.
        let from = std::mem::take(&mut cursor);
        if let Some(next) = collection.prepare(cx, &previous, from, &mut budget)? {
            return Ok(Returned::More([&position.to_be_bytes(), &*next].concat()));
        }
    }
    for collection in M::COLLECTIONS {
        // All collections are prepared, so this is the last step. Only now may they set timers and send requests.
        collection.activate(cx, &previous)?;
        collection.start(cx);
    }
    // The response of the last step is empty, unless a collection stores data about sessions.
    let tracks_sessions =
        M::COLLECTIONS.iter().any(|collection| collection.sessions_prefix().is_some());
    if !tracks_sessions {
        return Ok(Returned::Response(Vec::new()));
    }
    // The byte 1 asks the host to compare its sessions with those in the data (`session_hooks.rs`).
    // The smallest session id in the data follows.
    let first_session = session_after(cx, SessionId::from_bytes([0; 16]))?;
    Ok(Returned::Response([&[1], &*first_session].concat()))
}
