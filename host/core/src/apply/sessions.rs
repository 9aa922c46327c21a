//! Creates, continues and ends sessions.

use std::collections::BTreeMap;

use quorate_protocol::{Generation, SessionId};

use super::{ApplyEvent, EarlyExit, EntryExecutor, Output};
use crate::entry::NewSession;
use crate::keys::{self, TimerEvent};
use crate::module_input::tag;
use crate::records::{SessionProfile, SessionProgress};
use crate::result::{EndReason, OperationResult, Refusal, Response};
use crate::state::Fault;

impl EntryExecutor<'_> {
    pub(super) fn create_session(
        &mut self,
        new: &NewSession,
    ) -> Result<OperationResult, EarlyExit> {
        let session = new.session;
        let has_key = new.creation_key.0 != [0; 16];
        if has_key
            && let Some(existing) = self.records.read(&keys::creation_key(&new.creation_key))?
        {
            return self.create_again(existing, new.secret_hash);
        }
        if self.is_migrating() {
            // The module cannot be asked if it accepts the session.
            return Err(Refusal::Migrating.into());
        }
        if self.meta.sessions >= self.limits.sessions_max {
            return Err(Refusal::TooManySessions.into());
        }
        if self.module.budget.is_exhausted() {
            return Err(Refusal::Overloaded.into());
        }
        if self.records.progress(session)?.is_some() {
            // The random id is taken. The client tries again, and the leader chooses another one.
            return Err(Refusal::Overloaded.into());
        }
        let timeout_ms = self.limits.session_timeout(new.timeout_ms);
        let progress = SessionProgress::new(new.numbering);
        let profile = SessionProfile {
            created_us: self.meta.time_us,
            timeout_ms,
            creation_key: new.creation_key,
            secret_hash: new.secret_hash,
            capabilities: new.capabilities.clone(),
        };
        // Write the records first, so that the hook can send requests to the session.
        self.records.put(keys::profile(session), &profile);
        self.records.put_progress(session, progress);
        if has_key {
            self.records.put(keys::creation_key(&new.creation_key), &session);
        }
        self.meta.sessions += 1;
        self.module.context.note_session_start(session);
        let call = self.call_event(Some(session), tag::SESSION_CREATED, |input| {
            write_capabilities(input, &new.capabilities);
        })?;
        if !matches!(call.response, Response::Success(_)) {
            self.delete_session(session, &profile, progress)?;
            return Ok(OperationResult::Rejected(call.response));
        }
        self.commit_call(call.changes)?;
        Ok(OperationResult::Created { session, generation: progress.generation, timeout_ms })
    }

    /// Creates a session again, because the client did not get the answer. The client gets the same
    /// session with a new secret; the creation key proves its identity.
    ///
    /// A client that has used the session must have a secret. Then this is a late copy of the first
    /// attempt, and is refused.
    fn create_again(
        &mut self,
        session: SessionId,
        secret_hash: [u8; 32],
    ) -> Result<OperationResult, EarlyExit> {
        let progress = self.records.progress(session)?;
        if !self.is_first_level && progress.is_some_and(|progress| progress.is_used()) {
            return Err(Refusal::Superseded.into());
        }
        let key = keys::profile(session);
        if let Some(mut profile) = self.records.read::<SessionProfile>(&key)?
            && profile.secret_hash != secret_hash
        {
            profile.secret_hash = secret_hash;
            self.records.put(key, &profile);
        }
        match self.continue_session(session)? {
            OperationResult::Continued { generation, timeout_ms, .. } => {
                Ok(OperationResult::Created { session, generation, timeout_ms })
            }
            other => Ok(other),
        }
    }

    pub(super) fn continue_session(
        &mut self,
        session: SessionId,
    ) -> Result<OperationResult, EarlyExit> {
        let (mut progress, profile) = self.session(session)?.ok_or(Refusal::NoSession)?;
        progress.generation = Generation(progress.generation.0 + 1);
        self.records.put_progress(session, progress);
        Ok(OperationResult::Continued {
            generation: progress.generation,
            last_executed: progress.last_executed,
            lowest_pending: progress.lowest_pending,
            timeout_ms: profile.timeout_ms,
        })
    }

    fn session(
        &mut self,
        session: SessionId,
    ) -> Result<Option<(SessionProgress, SessionProfile)>, Fault> {
        let progress = self.records.progress(session)?;
        Ok(progress.zip(self.records.read(&keys::profile(session))?))
    }

    pub(super) fn close_session(
        &mut self,
        session: SessionId,
        generation: Generation,
    ) -> Result<OperationResult, EarlyExit> {
        self.check_session(session, generation)?;
        self.end_session(session, EndReason::ClosedByClient)?;
        Ok(OperationResult::Ended(EndReason::ClosedByClient))
    }

    pub(super) fn expire_session(
        &mut self,
        session: SessionId,
        generation: Generation,
    ) -> Result<OperationResult, EarlyExit> {
        let progress = self.records.progress(session)?;
        if progress.is_none_or(|progress| progress.generation != generation) {
            // The client has continued the session, or closed it.
            return Err(Refusal::Superseded.into());
        }
        if self.module.budget.is_exhausted() {
            // The leader proposes this again.
            return Err(Refusal::Overloaded.into());
        }
        self.end_session(session, EndReason::Expired)?;
        Ok(OperationResult::Ended(EndReason::Expired))
    }

    /// Ends a session, if it exists, and calls the module's hook.
    ///
    /// The hook may close more sessions, and so call this function again. Such calls only add the
    /// session to the queue, so there is no recursion.
    pub(super) fn end_session(
        &mut self,
        session: SessionId,
        reason: EndReason,
    ) -> Result<(), Fault> {
        self.ending.push_back((session, reason));
        if self.ending.len() > 1 {
            return Ok(());
        }
        // A session stays in the queue while its hook runs. Nested calls see by that that they are
        // nested.
        while let Some((session, reason)) = self.ending.front().copied() {
            self.end_next_session(session, reason)?;
            self.ending.pop_front();
        }
        Ok(())
    }

    fn end_next_session(&mut self, session: SessionId, reason: EndReason) -> Result<(), Fault> {
        let Some((progress, profile)) = self.session(session)? else { return Ok(()) };
        self.delete_session(session, &profile, progress)?;
        self.events.push(ApplyEvent::SessionEnded(session, reason));
        if reason == EndReason::ClosedByModule {
            self.add_output(Output::SessionClosed(session));
        }
        let mut body = vec![reason as u8];
        write_capabilities(&mut body, &profile.capabilities);
        // The session is gone even if the hook fails. The module must not miss that, so it gets the
        // event again.
        if !self.call_hook(Some(session), tag::SESSION_EXPIRED, |input| input.extend(&body))? {
            self.retry_event(TimerEvent::SessionEnd(session), self.meta.time_us, body)?;
        }
        Ok(())
    }

    /// Ends an existing session at a reinstall. The new module never had the session, so it
    /// gets no event.
    pub(super) fn reject_session(&mut self, session: SessionId) -> Result<(), Fault> {
        let Some((progress, profile)) = self.session(session)? else { return Ok(()) };
        self.events.push(ApplyEvent::SessionEnded(session, EndReason::ClosedByModule));
        self.delete_session(session, &profile, progress)
    }

    /// Deletes all records of a session.
    fn delete_session(
        &mut self,
        session: SessionId,
        profile: &SessionProfile,
        mut progress: SessionProgress,
    ) -> Result<(), Fault> {
        self.records.delete(keys::profile(session));
        self.records.delete_progress(session);
        if profile.creation_key.0 != [0; 16] {
            self.records.delete(keys::creation_key(&profile.creation_key));
        }
        self.responses.delete_all(session, &progress)?;
        let newest = progress.last_request;
        self.delete_requests(session, &mut progress, newest)?;
        self.meta.sessions -= 1;
        self.module.context.note_session_end(session);
        Ok(())
    }
}

pub(super) fn write_capabilities(input: &mut Vec<u8>, capabilities: &BTreeMap<String, String>) {
    // The gateway limits the lengths far below 4 GiB.
    input.extend_from_slice(&(capabilities.len() as u32).to_le_bytes());
    for text in capabilities.iter().flat_map(|(key, value)| [key, value]) {
        input.extend_from_slice(&(text.len() as u32).to_le_bytes());
        input.extend_from_slice(text.as_bytes());
    }
}
