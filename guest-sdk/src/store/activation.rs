//! Brings the collections up to date when the module replaces another version (docs/internals/module-abi.md,
//! "Preparation").
//!
//! The other version may have lacked an index or a whole collection. It has then written rows, and got
//! sessions and timers, that the collections of this version know nothing about.

use crate::context::Context;
use crate::error::Result;
use crate::module::Module;
use crate::session::SessionId;
use crate::store::budget::Budget;
use crate::store::session_hooks::session_after;
use crate::store::{EncodeKey, Key, Store};
use crate::wire::Returned;

/// The name of a table, the name of its index, and whether the index is unique.
pub(super) type IndexDescription = (String, String, bool);

/// Describes a staged index that is not complete. No table has an empty name, so every library takes it as not kept.
pub(super) fn unfinished(index: &str) -> IndexDescription {
    (String::new(), index.to_owned(), false)
}

/// The indexes of the replaced module. The list is empty if a migration has changed the data.
#[derive(Debug)]
pub struct PreviousIndexes(Vec<IndexDescription>);

impl PreviousIndexes {
    pub(super) fn kept(&self, index: &IndexDescription) -> bool {
        self.0.contains(index)
    }

    pub(super) fn is_filling(&self, index: &str) -> bool {
        self.0.contains(&unfinished(index))
    }
}

/// Tells the next version which indexes this one keeps up to date.
pub(crate) fn describe<M: Module>(store: Store<'_>) -> Result<Returned> {
    let mut description = Vec::new();
    for collection in M::COLLECTIONS {
        collection.indexes(store)?.iter().for_each(|index| index.encode(&mut description));
    }
    Ok(Returned::Response(description))
}

/// Tells operators what the tables do in the background.
pub(crate) fn describe_background_work<M: Module>(store: Store<'_>) -> Result<Returned> {
    let mut tables = Vec::new();
    for collection in M::COLLECTIONS {
        tables.extend(collection.background_work(store)?);
    }
    Ok(Returned::Response(format!("[{}]", tables.join(",")).into_bytes()))
}

/// Runs a step of `_quorate_prepare`. The cursor is the position of a collection in the module's list, and
/// a stored key.
pub(crate) fn prepare<M: Module>(
    cx: &mut Context<'_, M>,
    mut description: &[u8],
    mut cursor: &[u8],
) -> Result<Returned> {
    let indexes = std::iter::from_fn(|| IndexDescription::decode(&mut description));
    let previous = PreviousIndexes(indexes.collect());
    let first = u32::decode(&mut cursor).unwrap_or(0);
    let mut budget = Budget::STEP;
    for (position, collection) in (0_u32..).zip(M::COLLECTIONS).skip(first as usize) {
        let from = std::mem::take(&mut cursor);
        if let Some(next) = collection.prepare(cx, &previous, from, &mut budget)? {
            return Ok(Returned::More([&position.to_be_bytes(), &*next].concat()));
        }
    }
    for collection in M::COLLECTIONS {
        collection.activate(cx, &previous)?;
        collection.start(cx);
    }
    if M::COLLECTIONS.iter().all(|collection| collection.sessions_prefix().is_none()) {
        return Ok(Returned::Response(Vec::new()));
    }
    let first = session_after(cx, SessionId::from_bytes([0; 16]))?;
    Ok(Returned::Response([&[1], &*first].concat()))
}
