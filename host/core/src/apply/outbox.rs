//! Requests to clients. Each session has an outbox, which keeps the requests until the client
//! acknowledges them.

use std::collections::BTreeSet;

use quorate_protocol::{Generation, RequestId, SessionId};

use super::{ApplyEvent, EarlyExit, EntryExecutor, Output, QuietLimit};
use crate::keys::{self, TimerEvent};
use crate::levels;
use crate::module_input::tag;
use crate::records::{OutboxEntry, PayloadId, PayloadReferences, SessionProgress};
use crate::result::{EndReason, OperationResult, Refusal};
use crate::state::{Fault, Value};

/// Bytes of a request that count against the limit of the outbox, in addition to its payload.
pub(crate) const OUTBOX_RECORD_BYTES: u64 = 64;

impl EntryExecutor<'_> {
    /// Puts a request into the outboxes of the sessions. They share the payload. Sessions whose
    /// outbox is over its limit are closed, as far as the budget of the entry allows. The next request
    /// closes the others.
    pub(super) fn send_request(
        &mut self,
        sessions: Vec<[u8; 16]>,
        payload: &Value,
    ) -> Result<(), Fault> {
        let id = PayloadId { operation: self.operation.id, number: self.operation.requests };
        self.operation.requests += 1;
        let request = OutboxEntry {
            created_us: self.meta.time_us,
            payload: id,
            bytes: u32::try_from(payload.len()).expect("an effect is limited to 16 MiB"),
        };
        let mut references = 0;
        let mut slow = Vec::new();
        for session in sessions.into_iter().map(SessionId).collect::<BTreeSet<_>>() {
            let Some(progress) = self.enqueue(session, &request)? else { continue };
            references += 1;
            self.add_output(Output::Request { session, payload: payload.clone() });
            if progress.outbox > self.limits.outbox_requests_max
                || progress.outbox_bytes > self.limits.outbox_bytes_max
            {
                slow.push(session);
            } else {
                self.events.push(ApplyEvent::RequestsQueued(session));
            }
        }
        if references > 0 {
            self.records.put_bytes(keys::payload(id), payload.clone());
        }
        if references > 1 {
            self.records.put(keys::payload_references(id), &PayloadReferences(references));
        }
        for session in slow {
            if self.must_postpone_deletions() {
                break;
            }
            self.note_limit(QuietLimit::Outbox);
            self.end_session(session, EndReason::Slow)?;
        }
        Ok(())
    }

    /// Returns true if the entry has no budget left to delete requests and to tell the module.
    fn must_postpone_deletions(&self) -> bool {
        !self.is_first_level && self.module.budget.is_exhausted_for_hooks()
    }

    /// Puts a request into an outbox. Returns `None` if the session does not exist.
    fn enqueue(
        &mut self,
        session: SessionId,
        request: &OutboxEntry,
    ) -> Result<Option<SessionProgress>, Fault> {
        let Some(mut progress) = self.records.progress(session)? else { return Ok(None) };
        progress.last_request = RequestId(progress.last_request.0 + 1);
        progress.outbox += 1;
        progress.outbox_bytes += u64::from(request.bytes) + OUTBOX_RECORD_BYTES;
        self.records.put(keys::outbox(session, progress.last_request), request);
        self.records.put_progress(session, progress);
        Ok(Some(progress))
    }

    pub(super) fn acknowledge(
        &mut self,
        session: SessionId,
        generation: Generation,
        up_to: RequestId,
    ) -> Result<OperationResult, EarlyExit> {
        let mut progress = self.check_session(session, generation)?;
        let up_to = up_to.min(progress.last_request);
        if up_to >= progress.first_unacknowledged() {
            if self.must_postpone_deletions() {
                // The module could not be told. The client acknowledges the request again.
                return Err(Refusal::Overloaded.into());
            }
            self.delete_requests(session, &mut progress, up_to)?;
            self.records.put_progress(session, progress);
            let body = up_to.0.to_le_bytes();
            let write_body = |input: &mut Vec<u8>| input.extend_from_slice(&body);
            let is_success =
                self.call_hook(Some(session), tag::REQUEST_ACKNOWLEDGED, write_body)?;
            self.settle_acknowledgement(session, &body, is_success)?;
        }
        Ok(OperationResult::Acknowledged { up_to })
    }

    /// Repeats the hook for an acknowledgement if it has failed. An acknowledgement covers all earlier ones of its
    /// session, so it replaces a repeat that is waiting.
    pub(super) fn settle_acknowledgement(
        &mut self,
        session: SessionId,
        body: &[u8],
        is_success: bool,
    ) -> Result<(), Fault> {
        if self.level < levels::REPEATED_ACKNOWLEDGEMENTS {
            return Ok(());
        }
        let event = TimerEvent::Acknowledgement(session);
        if is_success {
            return self.cancel_timer(event);
        }
        self.retry_event(event, self.meta.time_us, body.to_vec())
    }

    /// Deletes the requests up to `up_to` from an outbox, and their payloads if no other outbox has
    /// them. The caller must store `progress`.
    pub(super) fn delete_requests(
        &mut self,
        session: SessionId,
        progress: &mut SessionProgress,
        up_to: RequestId,
    ) -> Result<(), Fault> {
        while progress.first_unacknowledged() <= up_to {
            let id = progress.first_unacknowledged();
            let key = keys::outbox(session, id);
            let Some(request) = self.records.read::<OutboxEntry>(&key)? else {
                return Err(Fault::new(format!("request {id} of {session} is missing")));
            };
            self.records.delete(key);
            self.release_payload(request.payload)?;
            if !self.is_first_level {
                self.module.budget.add_deleted_request();
            }
            progress.outbox -= 1;
            progress.outbox_bytes -= u64::from(request.bytes) + OUTBOX_RECORD_BYTES;
        }
        Ok(())
    }

    /// Removes one reference to a payload. Deletes the payload with the last one.
    fn release_payload(&mut self, id: PayloadId) -> Result<(), Fault> {
        let key = keys::payload_references(id);
        match self.records.read(&key)? {
            // A single reference is not counted.
            Some(PayloadReferences(2)) => self.records.delete(key),
            Some(PayloadReferences(count)) => {
                self.records.put(key, &PayloadReferences(count - 1));
            }
            None => self.records.delete(keys::payload(id)),
        }
        Ok(())
    }
}
