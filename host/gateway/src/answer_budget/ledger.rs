//! The accounts of all readers and links, and the rules of the [budget](super). Has no I/O and no clock.
//!
//! Each counted message is one *charge* on one account. The accounts and their totals always equal the sum of the
//! charges, and nobody waits in line who could be served ([`Ledger::assert_balanced`]).

use std::collections::BTreeMap;

use quorate_raft::types::NodeId;

use super::line::{Line, Ticket, Waiter};
use super::{Disconnect, SMALL_BYTES};

/// Limit for the answers of one reader.
pub(super) const READER_BYTES_MAX: usize = 4 << 20;
/// Ticks for which readers that take nothing may keep calls waiting.
pub(super) const STALL_TICKS: u64 = 30;
/// The largest window of a link. A small call waits for at most this much on a slow link, and still fits into the 4 MiB
/// of pending commands that the leader allows a connection.
const WINDOW_BYTES_MAX: usize = 3 << 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum AccountId {
    Request(u64),
    ClientSocket(u64),
    /// The frames that wait for the socket of another node. This is the only limit for a node of release 0.2.0, which
    /// grants no credit.
    NodeSocket(u64),
    /// The responses and events for which a follower has not returned the credit.
    Follower(NodeId),
    /// The forwarded commands that the leader has not answered.
    Leader,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ChargeId(u64);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ChargeState {
    /// The charge does not count yet.
    Waiting(Ticket),
    /// The node has not finished the answer, so the reader is not to blame for these bytes.
    Reserved,
    Unsent,
}

#[derive(Debug, Clone, Copy)]
struct Charge {
    account: AccountId,
    bytes: usize,
    state: ChargeState,
}

pub(super) struct Ledger {
    bytes_max: usize,
    leader_window: usize,
    charges: BTreeMap<ChargeId, Charge>,
    last_charge: u64,
    /// Only the accounts that have a charge which counts.
    accounts: BTreeMap<AccountId, Account>,
    totals: Totals,
    for_room: Line,
    for_credit: Line,
    ticks: u64,
    /// The tick since which calls have waited for the shared room without a break.
    wanted_since: Option<u64>,
    /// The readers that the caller must disconnect.
    pub(super) evicted: Vec<Disconnect>,
    pub(super) is_gateway_waiting: bool,
}

#[derive(Default)]
struct Account {
    held: Sum,
    /// The part of `held` that only waits for the reader.
    unsent: Sum,
    /// The tick since which the reader has had unsent answers, and has taken none.
    stalled_since: u64,
    /// `None` for an account without a connection to lose.
    disconnect: Option<Disconnect>,
    is_evicted: bool,
}

impl Account {
    fn may_be_evicted(&self) -> bool {
        self.unsent.charges > 0 && self.disconnect.is_some() && !self.is_evicted
    }

    fn evict(&mut self) -> Option<Disconnect> {
        self.is_evicted = true;
        self.disconnect.clone()
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Sum {
    charges: usize,
    bytes: usize,
}

impl Sum {
    fn add(&mut self, bytes: usize) {
        self.charges += 1;
        self.bytes += bytes;
    }

    fn remove(&mut self, bytes: usize) {
        self.charges = self.charges.strict_sub(1);
        self.bytes = self.bytes.strict_sub(bytes);
    }
}

#[derive(Debug, Default, PartialEq, Eq)]
struct Totals {
    requests: Sum,
    client_sockets: Sum,
    node_sockets: Sum,
    credit: Sum,
}

impl Totals {
    fn of_kind(&mut self, account: AccountId) -> &mut Sum {
        match account {
            AccountId::Request(_) => &mut self.requests,
            AccountId::ClientSocket(_) => &mut self.client_sockets,
            AccountId::NodeSocket(_) => &mut self.node_sockets,
            AccountId::Follower(_) | AccountId::Leader => &mut self.credit,
        }
    }

    fn reader_bytes(&self) -> usize {
        self.requests.bytes + self.client_sockets.bytes
    }
}

fn window_for(bytes_max: usize) -> usize {
    (bytes_max / 64).min(WINDOW_BYTES_MAX)
}

impl Ledger {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self {
            bytes_max,
            leader_window: window_for(bytes_max),
            charges: BTreeMap::new(),
            last_charge: 0,
            accounts: BTreeMap::new(),
            totals: Totals::default(),
            for_room: Line::default(),
            for_credit: Line::default(),
            ticks: 0,
            wanted_since: None,
            evicted: Vec::new(),
            is_gateway_waiting: false,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.charges.is_empty()
    }

    pub(super) fn held_by(&self, account: AccountId) -> usize {
        self.accounts.get(&account).map_or(0, |account| account.held.bytes)
    }

    pub(super) fn unsent_bytes(&self) -> usize {
        self.accounts.values().map(|account| account.unsent.bytes).sum()
    }

    pub(super) fn own_window(&self) -> usize {
        window_for(self.bytes_max)
    }

    pub(super) fn set_leader_window(&mut self, bytes: usize) {
        self.leader_window = bytes.max(1);
        self.admit_waiters();
    }

    /// The last command may exceed the window, so that no command is too large for it.
    fn has_credit(&self) -> bool {
        self.held_by(AccountId::Leader) < self.leader_window
    }

    /// Returns false if a reader must first take some of its own answers.
    fn has_own_room(&self, reader: AccountId, expected: usize) -> bool {
        let Some(account) = self.accounts.get(&reader) else { return true };
        if expected <= SMALL_BYTES {
            return account.held.bytes < READER_BYTES_MAX;
        }
        account.held.bytes + expected <= READER_BYTES_MAX
            && self.totals.reader_bytes() < self.bytes_max / 4
    }

    fn has_shared_room(&self) -> bool {
        self.totals.reader_bytes() < self.bytes_max / 2
    }

    /// Returns true if all readers hold less than `bytes`. Otherwise notes that a call waits for them.
    fn ask_for_room_below(&mut self, bytes: usize) -> bool {
        let has_room = self.totals.reader_bytes() < bytes;
        if !has_room {
            self.wanted_since.get_or_insert(self.ticks);
        }
        has_room
    }

    fn ask_for_shared_room(&mut self) -> bool {
        self.ask_for_room_below(self.bytes_max / 2)
    }

    /// Returns true if the node may return credit to its leader. The limit is above that for reservations, because a
    /// command that has reserved room needs credit for its response.
    pub(super) fn ask_for_spare_room(&mut self) -> bool {
        self.ask_for_room_below(self.bytes_max / 4 * 3)
    }

    /// Returns true if the gateway may start a call for a socket.
    pub(super) fn ask_for_socket_room(&mut self, socket: u64, expected: usize) -> bool {
        // Only a socket with unsent frames has an account. So a frozen node does not hold up a node that reads.
        if let Some(account) = self.accounts.get(&AccountId::NodeSocket(socket)) {
            return account.held.bytes < READER_BYTES_MAX
                && self.totals.node_sockets.bytes < self.bytes_max / 4;
        }
        // The line gets all room that becomes free, so the gateway keeps an eighth for its clients.
        let needs_shared_room =
            expected > SMALL_BYTES && self.totals.client_sockets.bytes >= self.bytes_max / 8;
        self.has_own_room(AccountId::ClientSocket(socket), expected)
            && (!needs_shared_room || self.ask_for_shared_room())
    }

    /// Wakes the waiter as soon as its charge counts, which may be at once.
    pub(super) fn reserve(&mut self, waiter: Waiter) -> ChargeId {
        let id = self.new_id();
        let Waiter { account, bytes, .. } = waiter;
        let may_start = match account {
            AccountId::Leader => self.has_credit(),
            reader => self.has_own_room(reader, bytes) && self.ask_for_shared_room(),
        };
        if may_start {
            self.admit(id, waiter);
        } else {
            let state = ChargeState::Waiting(self.line_for(account).join(id, waiter));
            self.charges.insert(id, Charge { account, bytes, state });
        }
        id
    }

    /// Counts bytes whether there is room or not. Evicts readers if that exceeds the budget.
    pub(super) fn charge(
        &mut self,
        account: AccountId,
        bytes: usize,
        state: ChargeState,
        disconnect: Option<&Disconnect>,
    ) -> ChargeId {
        let id = self.new_id();
        let account = self.count(id, Charge { account, bytes, state });
        if account.disconnect.is_none() {
            account.disconnect = disconnect.cloned();
        }
        if self.totals.reader_bytes() > self.bytes_max {
            self.evict_surplus();
        }
        id
    }

    /// Ends a charge, whether it counts or still waits.
    pub(super) fn release(&mut self, id: ChargeId) {
        let charge = self.charges.remove(&id).expect("a charge is released once");
        if let ChargeState::Waiting(ticket) = charge.state {
            self.line_for(charge.account).leave(ticket);
            return;
        }
        self.totals.of_kind(charge.account).remove(charge.bytes);
        let account = self.accounts.get_mut(&charge.account).expect("a charge has an account");
        account.held.remove(charge.bytes);
        if charge.state == ChargeState::Unsent {
            account.unsent.remove(charge.bytes);
            account.stalled_since = self.ticks;
        }
        if account.held.charges == 0 {
            self.accounts.remove(&charge.account);
        }
        if self.has_shared_room() {
            self.wanted_since = None;
        }
        self.admit_waiters();
    }

    /// Evicts the readers that have kept calls waiting for too long.
    pub(super) fn tick(&mut self) {
        if cfg!(debug_assertions) {
            self.assert_balanced();
        }
        self.ticks += 1;
        let is_long_ago = |tick: u64| self.ticks - tick >= STALL_TICKS;
        if !self.wanted_since.is_some_and(is_long_ago) {
            return;
        }
        let stalled = self
            .accounts
            .values_mut()
            .filter(|account| account.may_be_evicted() && is_long_ago(account.stalled_since));
        self.evicted.extend(stalled.filter_map(Account::evict));
    }

    fn new_id(&mut self) -> ChargeId {
        self.last_charge += 1;
        ChargeId(self.last_charge)
    }

    fn line_for(&mut self, account: AccountId) -> &mut Line {
        if account == AccountId::Leader { &mut self.for_credit } else { &mut self.for_room }
    }

    fn count(&mut self, id: ChargeId, charge: Charge) -> &mut Account {
        self.charges.insert(id, charge);
        self.totals.of_kind(charge.account).add(charge.bytes);
        let account = self.accounts.entry(charge.account).or_default();
        account.held.add(charge.bytes);
        if charge.state == ChargeState::Unsent {
            if account.unsent.charges == 0 {
                account.stalled_since = self.ticks;
            }
            account.unsent.add(charge.bytes);
        }
        account
    }

    fn admit(&mut self, id: ChargeId, waiter: Waiter) {
        let Waiter { account, bytes, wake, .. } = waiter;
        self.count(id, Charge { account, bytes, state: ChargeState::Reserved });
        // A waiter that has just given up releases its charge next.
        let _ = wake.send(());
    }

    fn next_for_credit(&self) -> Option<Ticket> {
        if self.has_credit() { self.for_credit.first(|_| true) } else { None }
    }

    /// Passes over the readers that are slow themselves.
    fn next_for_room(&self) -> Option<Ticket> {
        self.for_room.first(|waiter| self.has_own_room(waiter.account, waiter.bytes))
    }

    fn admit_waiters(&mut self) {
        while let Some(ticket) = self.next_for_credit() {
            let waiter = self.for_credit.serve(ticket);
            self.admit(ticket.charge, waiter);
        }
        while let Some(ticket) = self.next_for_room()
            && self.ask_for_shared_room()
        {
            let waiter = self.for_room.serve(ticket);
            self.admit(ticket.charge, waiter);
        }
    }

    fn evict_surplus(&mut self) {
        let leaving = self.accounts.values().filter(|account| account.is_evicted);
        let leaving_bytes: usize = leaving.map(|account| account.held.bytes).sum();
        let mut staying_bytes = self.totals.reader_bytes() - leaving_bytes;
        while staying_bytes > self.bytes_max {
            let candidates = self
                .accounts
                .values_mut()
                .filter(|account| account.may_be_evicted() && account.unsent.bytes > 0);
            let Some(slowest) = candidates.min_by_key(|account| account.stalled_since) else {
                break;
            };
            staying_bytes -= slowest.held.bytes;
            self.evicted.extend(slowest.evict());
        }
    }

    /// Counts all charges again, so this takes too long for each tick of a release build.
    pub(super) fn assert_balanced(&self) {
        let mut recount = Self::new(self.bytes_max);
        let mut waiting = 0;
        for (id, charge) in &self.charges {
            match charge.state {
                ChargeState::Waiting(_) => waiting += 1,
                ChargeState::Reserved | ChargeState::Unsent => _ = recount.count(*id, *charge),
            }
        }
        let sums = |ledger: &Self| -> Vec<_> {
            let accounts = ledger.accounts.iter();
            accounts.map(|(id, account)| (*id, account.held, account.unsent)).collect()
        };
        assert_eq!(sums(self), sums(&recount));
        assert_eq!(self.totals, recount.totals);
        assert_eq!(self.for_room.len() + self.for_credit.len(), waiting);
        assert_eq!(self.next_for_credit(), None, "a command waits although there is credit");
        assert!(
            self.next_for_room().is_none() || !self.has_shared_room(),
            "a call waits although there is room"
        );
    }
}
