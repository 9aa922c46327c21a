//! Passes sessions and timers to the collections that need them, such as locks that end with their
//! session, or jobs that need workers.
//!
//! After a deployment, the collections may have missed sessions that began or ended under the previous version. For
//! example, a new version adds jobs, and must learn of the workers that are already connected.
//!
//! So the host then goes through the sessions in order of their ids (host/core/src/apply/session_replay.rs). It calls
//! [`session_exists`] for each live session, and [`session_gone`] for each ended session that a collection still
//! stores. Only the module can tell which ids its collections store, so each call responds with the next such id.
//! If sessions 1 and 3 are live, and the collections store 2 and 3, the calls are: 1 exists, 2 is gone, 3 exists.

use quorate_layout::names::{SCHEDULE_PREFIX, SESSION_END_TIMER, TRIM_TIMER};

use crate::context::{Context, SessionHook};
use crate::error::Result;
use crate::host::{Level, Order};
use crate::log;
use crate::module::{Module, Timer};
use crate::session::{Capabilities, SessionEnd, SessionId};
use crate::store::Key as _;
use crate::store::atomic::{atomically, without_changes};
use crate::store::cursor::past;
use crate::wire::Returned;

/// Maximum number of entries that a collection removes at once when a session ends.
pub(super) const REMOVED_AT_ONCE: usize = 1000;
/// Payload of a [`SESSION_END_TIMER`] if the client has closed the session. Collections treat all other reasons alike.
const CLOSED_BY_CLIENT: &[u8] = b"closed";

/// Tells all collections that a session has begun. Returns true if one of them has added it.
pub(crate) fn begin<M: Module>(
    cx: &mut Context<'_, M>,
    session: SessionId,
    capabilities: &Capabilities,
) -> Result<bool> {
    let mut is_added = false;
    for collection in M::COLLECTIONS {
        is_added |= collection.begin(cx, session, capabilities)?;
    }
    Ok(is_added)
}

/// Tells all collections that a session has ended.
pub(crate) fn end<M: Module>(
    cx: &mut Context<'_, M>,
    session: SessionId,
    reason: SessionEnd,
) -> Result<()> {
    let mut is_done = true;
    for collection in M::COLLECTIONS {
        is_done &= collection.end(cx, session, reason)?;
    }
    if !is_done {
        // A collection has more entries of this session than one operation may remove.
        end_later(cx, session, reason);
    }
    Ok(())
}

/// Sets a timer that is due at once, and that calls [`end`] again in an operation of its own.
fn end_later<M: Module>(cx: &mut Context<'_, M>, session: SessionId, reason: SessionEnd) {
    let payload = if reason == SessionEnd::ClosedByClient { CLOSED_BY_CLIENT } else { b"" };
    let now = cx.time();
    cx.set_timer([SESSION_END_TIMER, &session.to_bytes()].concat(), now, payload);
}

/// Handles a timer of the library. Returns false if the timer belongs to the author's code.
pub(crate) fn timer<M: Module>(cx: &mut Context<'_, M>, timer: &Timer<'_>) -> Result<bool> {
    if let Some(id) = timer.key.strip_prefix(SESSION_END_TIMER).and_then(|id| id.try_into().ok()) {
        let is_closed = timer.payload == CLOSED_BY_CLIENT;
        let reason = if is_closed { SessionEnd::ClosedByClient } else { SessionEnd::Other };
        end(cx, SessionId::from_bytes(id), reason)?;
        return Ok(true);
    }
    if crate::store::table::table_background::timer(cx, timer)? {
        return Ok(true);
    }
    for collection in M::COLLECTIONS {
        if collection.timer(cx, timer)? {
            return Ok(true);
        }
    }
    // Drop the timer of a schedule or feed that has since been changed or removed.
    Ok(timer.key.starts_with(SCHEDULE_PREFIX.as_bytes()) || timer.key.starts_with(TRIM_TIMER))
}

/// Panics if the module does not list a collection, which would then keep the entries of ended sessions.
pub(super) fn check_listed<M: Module>(name: &str) {
    let is_listed = M::COLLECTIONS.iter().any(|collection| collection.name() == name);
    assert!(
        is_listed,
        "add the collection {name:?} to #[module(collections(..))], or to COLLECTIONS"
    );
}

/// Adds an existing session to the collections that lack it, as [`Module::session_adopted`] describes. Responds with
/// the next session id in the data.
pub(crate) fn session_exists<M: Module>(
    cx: &mut Context<'_, M>,
    session: SessionId,
    capabilities: &Capabilities,
) -> Result<Returned> {
    let is_newly_listed = list(cx, session, capabilities)?;
    let mut must_close = false;
    let adopted = atomically(cx, |cx| {
        let is_new_worker = begin(cx, session, capabilities)?;
        if is_newly_listed || is_new_worker {
            M::session_adopted(cx, session, capabilities).inspect_err(|_| must_close = true)?;
        }
        if is_new_worker && cx.checks_new_worker {
            cx.begin_session_hook(SessionHook::CreatedAgain(session));
            without_changes(cx, |cx| M::session_created(cx, session, capabilities))?;
        }
        Ok(())
    });
    match adopted {
        Ok(()) => {}
        Err(error) if must_close => {
            log!(cx, Level::Warn, "closing session {session}, which this module refuses: {error}");
            cx.close_session(session);
        }
        Err(error) => log!(cx, Level::Warn, "session {session} gets none of the new jobs: {error}"),
    }
    session_after(cx, session).map(Returned::Response)
}

/// Handles a session at which [`session_exists`] has trapped. The session is listed, but does not become a worker.
pub(crate) fn session_exists_unchecked<M: Module>(
    cx: &mut Context<'_, M>,
    session: SessionId,
    capabilities: &Capabilities,
) -> Result<Returned> {
    list(cx, session, capabilities)?;
    log!(cx, Level::Warn, "session {session} gets none of the new jobs: its check has trapped");
    session_after(cx, session).map(Returned::Response)
}

/// Adds a session to the collections that list every session. Returns true if one of them has lacked it.
fn list<M: Module>(
    cx: &mut Context<'_, M>,
    session: SessionId,
    capabilities: &Capabilities,
) -> Result<bool> {
    let mut is_added = false;
    for collection in M::COLLECTIONS.iter().filter(|collection| collection.lists_every_session()) {
        is_added |= collection.begin(cx, session, capabilities)?;
    }
    Ok(is_added)
}

/// Removes a session that ended while a different version of the module was active. Responds with the next session id
/// in the data.
pub(crate) fn session_gone<M: Module>(
    cx: &mut Context<'_, M>,
    session: SessionId,
) -> Result<Returned> {
    // The session may have been a worker with running jobs. It could not report their results while the other version
    // was active, so it is not to blame. With `ClosedByClient`, these jobs do not lose an attempt.
    let reason = SessionEnd::ClosedByClient;
    if atomically(cx, |cx| end(cx, session, reason)).is_err() {
        // The host would not repeat this call. It does repeat a timer that fails, so leave the work to a timer.
        end_later(cx, session, reason);
    }
    session_after(cx, session).map(Returned::Response)
}

/// Returns the smallest session id after `last` that any collection has stored. The result is empty
/// if there is none.
pub(super) fn session_after<M: Module>(cx: &Context<'_, M>, last: SessionId) -> Result<Vec<u8>> {
    let mut ids = Vec::new();
    for prefix in M::COLLECTIONS.iter().filter_map(|collection| collection.sessions_prefix()) {
        // Each key with this prefix continues with a session id. `past(p)` is the smallest key after all keys that
        // begin with `p`, so the scan starts after the keys of `last`.
        let start = past([&*prefix, &last.to_bytes()].concat());
        let end = past(prefix.clone());
        if start >= end {
            continue;
        }
        // A scan always returns its first entry, even with a limit of 0 bytes.
        let first_entry = cx.store().scan(&start, &end, Order::Ascending, 1, 0)?;
        if let Some((key, _)) = first_entry.first()
            && let Some(id) = SessionId::decode(&mut &key[prefix.len()..])
        {
            ids.push(id);
        }
    }
    match ids.into_iter().min() {
        Some(id) => Ok(id.to_bytes().to_vec()),
        None => Ok(Vec::new()),
    }
}
