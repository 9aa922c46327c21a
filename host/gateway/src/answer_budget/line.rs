//! The order in which calls get room or credit: fair queuing by bytes.
//!
//! A waiter's ticket is the number of bytes that each party will have been served when the waiter is done. So small
//! calls overtake large ones, a batch gets no more than a single request, and nobody waits forever.

use std::collections::BTreeMap;

use tokio::sync::oneshot;

use super::ledger::{AccountId, ChargeId};

/// The waiters that share their turns.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Party {
    Account(AccountId),
    Visitors,
    Events,
}

#[derive(Debug)]
pub(super) struct Waiter {
    pub(super) account: AccountId,
    pub(super) party: Party,
    pub(super) bytes: usize,
    pub(super) wake: oneshot::Sender<()>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Ticket {
    served_bytes: u64,
    pub(super) charge: ChargeId,
}

#[derive(Debug, Default)]
pub(super) struct Line {
    waiters: BTreeMap<Ticket, Waiter>,
    waiting_bytes: BTreeMap<Party, u64>,
    /// The highest ticket that was served.
    served_bytes: u64,
}

impl Line {
    pub(super) fn len(&self) -> usize {
        self.waiters.len()
    }

    pub(super) fn join(&mut self, charge: ChargeId, waiter: Waiter) -> Ticket {
        let of_party = self.waiting_bytes.entry(waiter.party).or_default();
        *of_party += waiter.bytes as u64;
        let ticket = Ticket { served_bytes: self.served_bytes + *of_party, charge };
        self.waiters.insert(ticket, waiter);
        ticket
    }

    /// Returns the ticket of the first waiter that is ready.
    pub(super) fn first(&self, is_ready: impl Fn(&Waiter) -> bool) -> Option<Ticket> {
        self.waiters.iter().find(|(_, waiter)| is_ready(waiter)).map(|(ticket, _)| *ticket)
    }

    pub(super) fn serve(&mut self, ticket: Ticket) -> Waiter {
        self.served_bytes = self.served_bytes.max(ticket.served_bytes);
        self.leave(ticket)
    }

    pub(super) fn leave(&mut self, ticket: Ticket) -> Waiter {
        let waiter = self.waiters.remove(&ticket).expect("a ticket is used once");
        let of_party = self.waiting_bytes.entry(waiter.party).or_default();
        *of_party = of_party.strict_sub(waiter.bytes as u64);
        if *of_party == 0 {
            self.waiting_bytes.remove(&waiter.party);
        }
        waiter
    }
}
