//! Tells a new module about the sessions (docs/internals/module-abi.md, "Existing sessions").
//!
//! Sessions outlive modules. So the data of a new module can lack sessions that exist, and can have
//! sessions whose end another module got. The replay merges both ordered lists: the module names its
//! next session in each response. Commands wait until the replay has ended.

use quorate_protocol::SessionId;

use super::module_calls::CompletedCall;
use super::sessions::write_capabilities;
use super::{EntryExecutor, MIGRATION_STEPS_MAX};
use crate::keys;
use crate::module_input::tag;
use crate::records::{self, ActivationKind, Migration, Record as _, SessionProfile, SessionReplay};
use crate::result::{EndReason, Response};
use crate::state::{Fault, Visit, key_after};

/// Returns the replay for which the last step of a preparation asks, if any.
pub(super) fn requested_by(call: &CompletedCall) -> Option<SessionReplay> {
    let Response::Success(response) = &call.response else { return None };
    let known = session_in(response.strip_prefix(&[1])?);
    Some(SessionReplay { kind: ActivationKind::Change, last: None, known })
}

fn session_in(response: &[u8]) -> Option<SessionId> {
    response.try_into().ok().filter(|id| *id != [0; 16]).map(SessionId)
}

impl EntryExecutor<'_> {
    /// Calls the module for the next session. Clears the cursor if there is none.
    pub(super) fn replay_next_session(&mut self, migration: &mut Migration) -> Result<(), Fault> {
        let replay: SessionReplay = records::decode(keys::MIGRATION, &migration.cursor)?;
        // The replay must end, even if the module names more and more sessions.
        let known = replay.known.filter(|known| {
            migration.number < MIGRATION_STEPS_MAX && Some(known.0) > replay.last.map(|last| last.0)
        });
        let existing = self.session_after(replay.last)?;
        let existing = existing.filter(|(id, _)| known.is_none_or(|known| id.0 <= known.0));
        let is_reinstalled = replay.kind == ActivationKind::Reinstall;
        let (session, tag) = match (&existing, known) {
            (Some((session, _)), _) if is_reinstalled => (*session, tag::SESSION_CREATED),
            (Some((session, _)), _) => (*session, tag::SESSION_EXISTS),
            (None, Some(session)) => (session, tag::SESSION_GONE),
            (None, None) => {
                migration.cursor.clear();
                return Ok(());
            }
        };
        let call = self.call_event(Some(session), tag, |input| {
            if let Some((_, profile)) = &existing {
                write_capabilities(input, &profile.capabilities);
            }
        })?;
        self.commit_call(call.changes)?;
        let mut next = SessionReplay { last: Some(session), ..replay };
        match call.response {
            Response::Success(_) if is_reinstalled => {}
            Response::Success(response) => next.known = session_in(&response),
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
