//! Holds back all proposals for a moment, so that the data which a deployment has checked last is the data on which
//! its module is activated.
//!
//! A hold begins at once, and is confirmed when the entries in flight have been applied. It ends with the holder's
//! operation, with its release, with this node's leadership, or after [`HOLD_TIME_MAX`].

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
    /// The number of the current hold, or of the last one.
    number: u64,
    /// `None` while proposals are free.
    until: Option<Instant>,
    unconfirmed: Option<HoldReply>,
}

impl Holds {
    pub(super) fn is_held(&self) -> bool {
        self.until.is_some()
    }

    pub(super) fn end(&mut self) {
        self.until = None;
        if let Some(reply) = self.unconfirmed.take() {
            send_reply(reply, Err(ProposalRefused::Busy));
        }
    }

    /// Returns false if this hold has ended before.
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
        let until = Some(self.deps.driver.now() + HOLD_TIME_MAX);
        self.holds = Holds { number: self.holds.number + 1, until, unconfirmed: Some(reply) };
    }

    /// Confirms or ends the hold, if the time for that has come.
    pub(super) fn follow_hold(&mut self) {
        if self.holds.until.is_some_and(|until| self.deps.driver.now() >= until) {
            self.holds.end();
        }
        if self.entries.is_empty()
            && let Some(reply) = self.holds.unconfirmed.take()
            && reply.send(Ok(self.holds.number)).is_err()
        {
            self.holds.end();
        }
    }

    /// Proposes an operation before all that have waited.
    pub(super) fn end_hold_with(
        &mut self,
        number: u64,
        operation: Operation,
        reply: ProposalReply,
    ) {
        if self.holds.release(number) {
            self.batcher.push_first(operation, Requester::AdminProposal { reply });
        } else {
            send_reply(reply, Err(ProposalRefused::Busy));
        }
    }
}
