//! Tells a new module about the sessions.
//!
//! Sessions outlive modules. So the data of a new module can lack sessions that exist, and can have sessions that ended
//! while a different module was active. The replay walks through two lists in order of the ids: the live sessions, and
//! the sessions in the module's data. `core` cannot read the second list, so the module names its next session in each
//! response. Commands wait until the replay has ended.
//!
//! For example, sessions 1 and 3 are live, and the module's data has 2 and 3. The module is told that 1 exists, that 2
//! is gone, and that 3 exists.
//!
//! # The calls
//!
//! The replay runs at the end of a migration, before the new module gets a command or a timer. It needs the
//! feature level `levels::PREPARATION`. Each call goes to the export `quorate_apply`, with a *tag* that names its kind.
//!
//! A *reinstall* is an activation that deletes the old module's data. So each live session is then reported as new,
//! with `SESSION_CREATED` (tag 2). If the module rejects a session, the session ends without a further call.
//!
//! After any other activation, there is a replay only if the module asks for it ([`requested_by`]). The module then
//! gets these calls, and responds to each with the next larger id in its data, or with nothing:
//!
//! - `SESSION_EXISTS` (tag 12). As with tag 2, the input has the *capabilities* with which the client has described
//!   itself. If the call fails, the session is closed.
//! - `SESSION_GONE` (tag 13), which has no further input.

use quorate_protocol::SessionId;

use super::module_calls::CompletedCall;
use super::sessions::write_capabilities;
use super::{EntryExecutor, MIGRATION_STEPS_MAX};
use crate::keys;
use crate::module_input::tag;
use crate::records::{self, ActivationKind, Migration, Record as _, SessionProfile, SessionReplay};
use crate::result::{EndReason, Response};
use crate::state::{Fault, Visit, key_after};

/// Returns the replay that the new module asks for in the last step of preparing its data, if any. To ask, the module
/// responds with the byte 1, followed by the smallest session id in its data, if there is one.
pub(super) fn requested_by(call: &CompletedCall) -> Option<SessionReplay> {
    let Response::Success(response) = &call.response else { return None };
    let known = session_in(response.strip_prefix(&[1])?);
    Some(SessionReplay { kind: ActivationKind::Change, last: None, known })
}

/// Parses a session id. Returns `None` if the module names no session.
fn session_in(response: &[u8]) -> Option<SessionId> {
    response.try_into().ok().filter(|id| *id != [0; 16]).map(SessionId)
}

impl EntryExecutor<'_> {
    /// Calls the module for the next session, and stores the progress in the migration's cursor. Clears the cursor if
    /// no session is left.
    pub(super) fn replay_next_session(&mut self, migration: &mut Migration) -> Result<(), Fault> {
        // `replay.last` is the last session that the module was told about. `replay.known` is the next session in the
        // module's data, as its latest response has named it.
        let replay: SessionReplay = records::decode(keys::MIGRATION, &migration.cursor)?;
        // Ignore `known` if the replay has already passed this id. Also ignore it once the migration has used up its
        // steps, because a faulty module could name new sessions forever.
        let has_steps_left = migration.number < MIGRATION_STEPS_MAX;
        let is_ahead = |id: &SessionId| replay.last.is_none_or(|last| id.0 > last.0);
        let next_in_data = replay.known.filter(|id| has_steps_left && is_ahead(id));
        // Take the lower of two ids: the next live session, and the next session in the module's data. If only the
        // module has the lower id, that session is gone, and `live` is `None`.
        let goes_first = |id: &SessionId| next_in_data.is_none_or(|in_data| id.0 <= in_data.0);
        let live = self.session_after(replay.last)?.filter(|(id, _)| goes_first(id));
        let is_reinstalled = replay.kind == ActivationKind::Reinstall;
        let (session, tag) = match (&live, next_in_data) {
            (Some((session, _)), _) if is_reinstalled => (*session, tag::SESSION_CREATED),
            (Some((session, _)), _) => (*session, tag::SESSION_EXISTS),
            (None, Some(session)) => (session, tag::SESSION_GONE),
            (None, None) => {
                migration.cursor.clear();
                return Ok(());
            }
        };
        let call = self.call_event(Some(session), tag, |input| {
            if let Some((_, profile)) = &live {
                write_capabilities(input, &profile.capabilities);
            }
        })?;
        self.commit_call(call.changes)?;
        // Move past this session even if the call has failed. Only a success can name the module's next session.
        let mut next = SessionReplay { last: Some(session), ..replay };
        match call.response {
            Response::Success(_) if is_reinstalled => {}
            Response::Success(response) => next.known = session_in(&response),
            // The call has failed. That ends the session, unless an operator has told the cluster to skip this step.
            _ if self.operation.skip.is_some() => {}
            _ if is_reinstalled => self.reject_session(session)?,
            _ => self.end_session(session, EndReason::ClosedByModule)?,
        }
        migration.cursor = next.to_bytes();
        Ok(())
    }

    fn session_after(
        &self,
        last: Option<SessionId>,
    ) -> Result<Option<(SessionId, SessionProfile)>, Fault> {
        let (first, end) = keys::profiles();
        let range = (last.map_or(first, |last| key_after(&keys::profile(last))), end);
        let mut next = None;
        records::scan(&self.records, range, keys::session_of_profile, |session, profile, _| {
            next = Some((session, profile));
            Visit::Stop
        })?;
        Ok(next)
    }
}
