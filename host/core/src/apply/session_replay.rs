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
//! From `levels::LIVE_SESSIONS` on, a session that has got a request ends instead, because its client may still act on
//! the request. For example, a worker's report on the deleted job 1 would end the new job 1.
//!
//! After any other activation, there is a replay only if the module asks for it ([`requested_by`]). The module then
//! gets these calls, and responds to each with the next larger id in its data, or with nothing:
//!
//! - `SESSION_EXISTS` (tag 12). As with tag 2, the input has the *capabilities* with which the client has described
//!   itself. If the call fails below `levels::LIVE_SESSIONS`, the session is closed.
//! - `SESSION_EXISTS_UNCHECKED` (tag 26), with the same input, after such a failure from that level on. A trap in the
//!   author's hook has dropped all writes, but the session stays. So the module must list it without that hook.
//! - `SESSION_GONE` (tag 13), which has no further input.

use quorate_protocol::SessionId;

use super::module_calls::CompletedCall;
use super::sessions::write_capabilities;
use super::{EntryExecutor, MIGRATION_STEPS_MAX};
use crate::module_input::tag;
use crate::records::{self, ActivationKind, Migration, Record as _, SessionProfile, SessionReplay};
use crate::result::{EndReason, Response};
use crate::state::{Fault, Visit, key_after};
use crate::{keys, levels};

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

/// The session that the module is told about next.
struct NextSession {
    session: SessionId,
    fate: SessionFate,
}

enum SessionFate {
    Live(SessionProfile),
    /// The session has ended, and only the module's data has it.
    Gone,
}

impl EntryExecutor<'_> {
    /// Calls the module for the next session, and stores the progress in the migration's cursor. Clears the cursor if
    /// no session is left.
    pub(super) fn replay_next_session(&mut self, migration: &mut Migration) -> Result<(), Fault> {
        let replay: SessionReplay = records::decode(keys::MIGRATION, &migration.cursor)?;
        let has_steps_left = migration.number < MIGRATION_STEPS_MAX;
        let Some(NextSession { session, fate }) = self.next_to_replay(replay, has_steps_left)?
        else {
            migration.cursor.clear();
            return Ok(());
        };
        let is_reinstalled = replay.kind == ActivationKind::Reinstall;
        // Move past this session even if the call fails. Only a success can name the module's next session.
        let mut next = SessionReplay { last: Some(session), ..replay };
        if is_reinstalled && self.level >= levels::LIVE_SESSIONS && self.has_got_request(session)? {
            migration.cursor = next.to_bytes();
            return self.end_replayed_session(session, is_reinstalled);
        }
        let tag = match fate {
            SessionFate::Live(_) if is_reinstalled => tag::SESSION_CREATED,
            SessionFate::Live(_) => tag::SESSION_EXISTS,
            SessionFate::Gone => tag::SESSION_GONE,
        };
        match self.report_session(session, &fate, tag)? {
            // After a reinstall, the module's data has no sessions to name.
            Response::Success(_) if is_reinstalled => {}
            Response::Success(response) => next.known = session_in(&response),
            _ if !is_reinstalled && self.level >= levels::LIVE_SESSIONS => {
                self.count_hook_failure();
                if tag == tag::SESSION_EXISTS
                    && let Response::Success(response) =
                        self.report_session(session, &fate, tag::SESSION_EXISTS_UNCHECKED)?
                {
                    // An older module ignores this call, and names no session.
                    next.known = session_in(&response).or(next.known);
                }
            }
            _ => self.end_replayed_session(session, is_reinstalled)?,
        }
        migration.cursor = next.to_bytes();
        Ok(())
    }

    /// Calls the module for a session, and commits its changes.
    fn report_session(
        &mut self,
        session: SessionId,
        fate: &SessionFate,
        tag: u8,
    ) -> Result<Response, Fault> {
        let call = self.call_event(Some(session), tag, |input| {
            if let SessionFate::Live(profile) = fate {
                write_capabilities(input, &profile.capabilities);
            }
        })?;
        self.commit_call(call.changes)?;
        Ok(call.response)
    }

    fn has_got_request(&mut self, session: SessionId) -> Result<bool, Fault> {
        Ok(self.records.progress(session)?.is_some_and(|progress| progress.last_request.0 > 0))
    }

    /// Returns the lower of two ids after `replay.last`: the next live session, and the next one in the module's data.
    fn next_to_replay(
        &self,
        replay: SessionReplay,
        has_steps_left: bool,
    ) -> Result<Option<NextSession>, Fault> {
        // `replay.known` is the session that the module has named last. Ignore it if the replay has passed it, or once
        // the migration has used up its steps, because a faulty module could name new sessions forever.
        let is_ahead = |id: &SessionId| replay.last.is_none_or(|last| id.0 > last.0);
        let next_in_data = replay.known.filter(|id| has_steps_left && is_ahead(id));
        if let Some((live, profile)) = self.session_after(replay.last)?
            && next_in_data.is_none_or(|in_data| live.0 <= in_data.0)
        {
            return Ok(Some(NextSession { session: live, fate: SessionFate::Live(profile) }));
        }
        Ok(next_in_data.map(|gone| NextSession { session: gone, fate: SessionFate::Gone }))
    }

    /// Ends a session that the new module does not get, unless an operator has told the cluster to skip this step.
    fn end_replayed_session(
        &mut self,
        session: SessionId,
        is_reinstalled: bool,
    ) -> Result<(), Fault> {
        if self.operation.skip.is_some() {
            return Ok(());
        }
        if is_reinstalled {
            self.reject_session(session)
        } else {
            self.end_session(session, EndReason::ClosedByModule)
        }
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
