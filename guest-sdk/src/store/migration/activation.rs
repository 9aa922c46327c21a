//! Brings the collections up to date when this module replaces a different version. This is the *preparation*.
//!
//! For example, the new version adds the index `users-by-email`, which must get an entry for each existing user:
//!
//! 1. The host calls [`describe`] of the old module. The answer, the *description*, lists the indexes that this module
//!    has kept complete, so `users-by-email` is not in it.
//! 2. The host passes the description to [`prepare`] of the new module, which fills a part of the index. If work is
//!    left, it returns a *cursor* that says where to continue, and the host calls it again in the next log entry.
//! 3. In the last of these *steps*, the collections set their timers, and the new module becomes active.
//!
//! The host adds a record to the description for each index whose stored entries it knows to equal those that the new
//! module computes. An index is *valid* if it has such a record, and the old module has kept it with the same options.
//! The new module rebuilds all other indexes.
//!
//! If the new module has a migration, that runs first. It may change rows without their indexes, so the host adds no
//! record for the tables and indexes that it has written. If a step fails, the old module stays active, and the
//! migration is undone too.
//!
//! # The calls
//!
//! Both calls go to the export `_quorate_prepare`. Like each input of a module, theirs begins with a header
//! (`docs/internals/module-abi.md`), in which the *tag* selects the call:
//!
//! ```text
//! tag 15, describe   nothing follows the header
//! tag 11, prepare    length u32 | description | cursor, which is empty in the first step
//! ```
//!
//! - Only the last step can set timers and send requests. Those of the migration wait for that step too.
//! - The host drops any writes of `describe`. If that call fails, the new module gets an empty description.
//! - From `core`'s feature level 8 on, a migration can keep the description from being emptied: its first step must
//!   write nothing, and respond `unchanged`.
//! - Below level 5, the export is never called. Its name begins with an underscore because older nodes refuse a module
//!   with an unknown export that begins with `quorate_`.
//!
//! # The description
//!
//! Each index is encoded like a key of the type `(table, index, unique)`, in Rust and in TypeScript:
//!
//! ```text
//! ("users", "users-by-email", true)     a complete index, which is unique
//! ("users\0count", "by-city", false)    a complete index with totals, which counts or sums its entries; the kinds
//!                                       are `count`, `sum`, `count ranges` and `sum ranges`
//! ("", "users-by-email", false)         an index that is still being filled in the background
//! ("", "", false)                       no index, but a mark after the last one: this library knows totals
//! ("quorate.valid", "by-city", false)   added by the host: the new module computes the stored entries
//! ```

use quorate_layout::names::VALID_INDEX;

use crate::context::Context;
use crate::error::Result;
use crate::module::Module;
use crate::session::SessionId;
use crate::store::migration::stored_type::quoted;
use crate::store::session_hooks::session_after;
use crate::store::table::{leftovers, removed_indexes, table_record};
use crate::store::{EncodeKey, Key, Store};
use crate::wire::Returned;

/// The name of a table, the name of its index, and whether the index is unique. It is a tuple
/// because module versions exchange it in the encoding of keys. For an index with totals, a zero byte and their kind
/// follow the name of the table.
pub(in crate::store) type IndexDescription = (String, String, bool);

/// Describes a *staged* index, which is filled in the background, while it is still incomplete. No table has an empty
/// name, so even older libraries do not mistake this description for a complete index.
pub(in crate::store) fn unfinished(index: &str) -> IndexDescription {
    (String::new(), index.to_owned(), false)
}

/// Describes the options of an unfinished index, so that the next version can continue to fill it.
pub(in crate::store) fn resumable((table, name, is_unique): &IndexDescription) -> IndexDescription {
    (format!("\0{table}"), name.clone(), *is_unique)
}

/// Ends a description, and says that this library can read an index with totals. The libraries up to 0.1.3 cannot,
/// because the entries of such an index have values.
fn knows_totals() -> IndexDescription {
    (String::new(), String::new(), false)
}

/// The description that the preparation gets from the host.
#[derive(Debug, Default)]
pub struct PreviousIndexes(Vec<IndexDescription>);

impl PreviousIndexes {
    pub(super) fn decode(mut description: &[u8]) -> Self {
        Self(std::iter::from_fn(|| IndexDescription::decode(&mut description)).collect())
    }

    /// Returns the indexes of the replaced module.
    pub(in crate::store) fn all(&self) -> impl Iterator<Item = &IndexDescription> {
        self.0.iter().filter(|(table, name, _)| table != VALID_INDEX && !name.is_empty())
    }

    pub(in crate::store) fn is_valid(&self, store: Store<'_>, index: &IndexDescription) -> bool {
        let (_, name, _) = index;
        let is_confirmed =
            self.0.iter().any(|(table, other, _)| table == VALID_INDEX && other == name);
        is_confirmed && self.0.contains(index) && !leftovers::is_clearing(store, name)
    }

    /// Returns true if this index must not gain totals, because that would break a rollback: the replaced module has an
    /// index with this name, and its library cannot read totals.
    pub(in crate::store) fn prevents_totals(&self, index: &str) -> bool {
        let has_index = self.all().any(|(_, name, _)| name == index);
        has_index && !self.0.contains(&knows_totals())
    }

    /// Returns true if the replaced module is still filling this staged index.
    pub(in crate::store) fn is_filling(&self, index: &str) -> bool {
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
    for index in removed_indexes::list::<M>(store) {
        let index = quoted(&index);
        tables.push(format!(
            r#"{{"table":{index},"work":null,"duplicates":[],"removed-index":true}}"#
        ));
    }
    Ok(Returned::Response(format!("[{}]", tables.join(",")).into_bytes()))
}

/// Runs a step of `_quorate_prepare`. The cursor says where the previous step has stopped: the
/// position of a collection in the module's list, followed by the position within that collection.
pub(crate) fn prepare<M: Module>(
    cx: &mut Context<'_, M>,
    description: &[u8],
    mut cursor: &[u8],
) -> Result<Returned> {
    let previous = PreviousIndexes::decode(description);
    if cursor.is_empty() {
        removed_indexes::take_over(cx)?;
        table_record::forget_earlier_rebuilds(cx)?;
    }
    // `decode` removes the position from the cursor, and leaves the key. The cursor of the first step is empty.
    let first = u32::decode(&mut cursor).unwrap_or(0);
    let mut from_key = cursor;
    for (position, collection) in (0_u32..).zip(M::COLLECTIONS).skip(first as usize) {
        if let Some(next_key) = collection.prepare(cx, &previous, from_key)? {
            return Ok(Returned::More([&position.to_be_bytes(), &*next_key].concat()));
        }
        // The next collection starts at its first key.
        from_key = &[];
    }
    table_record::forget_rebuilds(cx)?;
    removed_indexes::begin(cx, &previous)?;
    // All collections are prepared, so this is the last step. Only now may they set timers and send requests. `start`
    // does the part of that work which a first installation of the module needs too.
    for collection in M::COLLECTIONS {
        collection.activate(cx, &previous)?;
        collection.start(cx);
    }
    last_response(cx).map(Returned::Response)
}

/// Returns the response of the last step. It is empty, unless a collection stores data about sessions.
fn last_response<M: Module>(cx: &Context<'_, M>) -> Result<Vec<u8>> {
    const COMPARE_SESSIONS: u8 = 1;

    let tracks_sessions =
        M::COLLECTIONS.iter().any(|collection| collection.sessions_prefix().is_some());
    if !tracks_sessions {
        return Ok(Vec::new());
    }
    // Sessions may have begun or ended under the old module. So ask the host to compare its sessions with those in
    // the data. The comparison begins at the smallest session id in the data.
    let first_session = session_after(cx, SessionId::from_bytes([0; 16]))?;
    Ok([&[COMPARE_SESSIONS], &*first_session].concat())
}
