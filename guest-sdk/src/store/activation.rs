//! Brings the collections up to date when the module replaces another version (docs/module-abi.md,
//! "Preparation" and "Existing sessions").
//!
//! The other version may have lacked an index or a whole collection. It has then written rows, and got
//! sessions and timers, that the collections of this version know nothing about.

use crate::context::Context;
use crate::error::Result;
use crate::host::{Level, Order};
use crate::log;
use crate::module::Module;
use crate::session::{Capabilities, SessionEnd, SessionId};
use crate::store::atomic::atomically;
use crate::store::budget::Budget;
use crate::store::range::past;
use crate::store::{EncodeKey, Key, collection};
use crate::wire::Returned;

/// The name of a table, the name of its index, and whether the index is unique.
pub(super) type IndexDescription = (String, String, bool);

/// Tells the next version which indexes this one keeps up to date.
pub(crate) fn describe<M: Module>() -> Returned {
    let mut description = Vec::new();
    for index in M::COLLECTIONS.iter().flat_map(|collection| collection.indexes()) {
        index.encode(&mut description);
    }
    Returned::Response(description)
}

/// Runs a step of `_quorate_prepare`. The cursor is the position of a collection in the module's list, and
/// a stored key.
pub(crate) fn prepare<M: Module>(
    cx: &mut Context<'_, M>,
    mut description: &[u8],
    mut cursor: &[u8],
) -> Result<Returned> {
    let kept: Vec<_> = std::iter::from_fn(|| IndexDescription::decode(&mut description)).collect();
    let was_kept = |indexes: Vec<IndexDescription>| indexes.iter().all(|it| kept.contains(it));
    let first = u32::decode(&mut cursor).unwrap_or(0);
    let mut budget = Budget::STEP;
    for (position, collection) in (0_u32..).zip(M::COLLECTIONS).skip(first as usize) {
        let (from, was_kept) = (std::mem::take(&mut cursor), was_kept(collection.indexes()));
        if let Some(next) = collection.prepare(cx, was_kept, from, &mut budget)? {
            return Ok(Returned::More([&position.to_be_bytes(), &*next].concat()));
        }
    }
    for collection in M::COLLECTIONS {
        collection.activate(cx, was_kept(collection.indexes()))?;
    }
    if M::COLLECTIONS.iter().all(|collection| collection.sessions_prefix().is_none()) {
        return Ok(Returned::Response(Vec::new()));
    }
    let first = session_after(cx, SessionId::from_bytes([0; 16]))?;
    Ok(Returned::Response([&[1], &*first].concat()))
}

/// Adds an existing session to the collections that lack it. Closes the session if the module refuses it.
pub(crate) fn session_exists<M: Module>(
    cx: &mut Context<'_, M>,
    session: SessionId,
    capabilities: &Capabilities,
) -> Result<Returned> {
    let adopted = atomically(cx, |cx| {
        if collection::begin(cx, session, capabilities)? {
            M::session_adopted(cx, session, capabilities)?;
        }
        Ok(())
    });
    if let Err(error) = adopted {
        log!(cx, Level::Warn, "closing session {session}, which this module refuses: {error}");
        cx.close_session(session);
    }
    session_after(cx, session).map(Returned::Response)
}

/// Removes a session whose end another version of the module got.
pub(crate) fn session_gone<M: Module>(
    cx: &mut Context<'_, M>,
    session: SessionId,
) -> Result<Returned> {
    // Nobody could report to this collection meanwhile, so the attempts of the session's jobs do not count.
    let reason = SessionEnd::ClosedByClient;
    if atomically(cx, |cx| collection::end(cx, session, reason)).is_err() {
        // The host repeats a timer that fails, but not this call.
        collection::end_later(cx, session, reason);
    }
    session_after(cx, session).map(Returned::Response)
}

/// Returns the id of the next session that a collection has, or nothing.
fn session_after<M: Module>(cx: &Context<'_, M>, last: SessionId) -> Result<Vec<u8>> {
    let mut ids = Vec::new();
    for prefix in M::COLLECTIONS.iter().filter_map(|collection| collection.sessions_prefix()) {
        let start = past([&*prefix, &last.to_bytes()].concat());
        let end = past(prefix.clone());
        if start < end {
            let found = cx.store().scan(&start, &end, Order::Ascending, 1, 0)?;
            ids.extend(
                found.iter().filter_map(|(key, _)| SessionId::decode(&mut &key[prefix.len()..])),
            );
        }
    }
    Ok(ids.into_iter().min().map_or_else(Vec::new, |id| id.to_bytes().to_vec()))
}
