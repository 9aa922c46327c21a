//! Stops all proposals for a moment, so that the data does not change.
//!
//! A deployment needs this. It checks that the new module can read the data, and must activate the module on exactly
//! the data that it has checked. The deployment is then the *holder*.
//!
//! There is at most one hold, and it goes through these states:
//!
//! 1. *Unconfirmed*: the gateway proposes nothing new, but earlier entries are still in flight.
//! 2. *Confirmed*: those entries are applied, and the holder has been told the number of its hold.
//! 3. *Ended*: the holder has proposed its operation or released the hold, this node no longer leads, or
//!    [`HOLD_TIME_MAX`] has passed.

use std::time::Duration;

use quorate_core::entry::Operation;
use quorate_runtime::drive::Instant;

use super::Gateway;
use super::batcher::Requester;
use super::handle::{HoldReply, ProposalRefused, ProposalReply, send_reply};

/// A holder usually needs some milliseconds. This limit protects clients from one that hangs.
const HOLD_TIME_MAX: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct Holds {
    /// The number of the current hold, or of the last one. It keeps a late holder from ending a newer hold.
    number: u64,
    /// `None` if there is no hold.
    expires_at: Option<Instant>,
    /// The reply that the holder waits for, until the hold is confirmed.
    unconfirmed: Option<HoldReply>,
}

impl Holds {
    pub(super) fn is_held(&self) -> bool {
        self.expires_at.is_some()
    }

    /// Ends the current hold, if there is one. A holder that still waits for the confirmation is refused.
    pub(super) fn end(&mut self) {
        self.expires_at = None;
        if let Some(reply) = self.unconfirmed.take() {
            send_reply(reply, Err(ProposalRefused::Busy));
        }
    }

    /// Ends the hold with this number. Returns false if it has already ended.
    pub(super) fn release(&mut self, number: u64) -> bool {
        let is_current = self.is_held() && self.number == number;
        if is_current {
            self.end();
        }
        is_current
    }
}

impl Gateway {
    pub(super) fn begin_hold(&mut self, reply: HoldReply) {
        if self.leader().is_none() {
            return send_reply(reply, Err(ProposalRefused::NotLeader));
        }
        if self.holds.is_held() {
            return send_reply(reply, Err(ProposalRefused::Busy));
        }
        self.holds = Holds {
            number: self.holds.number + 1,
            expires_at: Some(self.deps.driver.now() + HOLD_TIME_MAX),
            unconfirmed: Some(reply),
        };
    }

    /// Moves the hold to its next state if that is due. Called after every event.
    pub(super) fn confirm_or_expire_hold(&mut self) {
        if self.holds.expires_at.is_some_and(|expires_at| self.deps.driver.now() >= expires_at) {
            self.holds.end();
        }
        let has_entries_in_flight = !self.entries.is_empty();
        if has_entries_in_flight {
            return;
        }
        if let Some(reply) = self.holds.unconfirmed.take() {
            let is_holder_gone = reply.send(Ok(self.holds.number)).is_err();
            if is_holder_gone {
                self.holds.end();
            }
        }
    }

    /// Ends the hold, and queues the holder's operation before all that have waited. If the hold has already ended, the
    /// data may have changed, so the operation is refused.
    pub(super) fn end_hold_with(
        &mut self,
        number: u64,
        operation: Operation,
        reply: ProposalReply,
    ) {
        if self.holds.release(number) {
            self.batcher.push_first(
                operation,
                Requester::AdminProposal { reply },
                self.deps.driver.now(),
            );
        } else {
            send_reply(reply, Err(ProposalRefused::Busy));
        }
    }
}
