//! Counts the bytes that each reader holds, and applies the rules of the [budget](super) to them.

use std::collections::BTreeMap;

use super::{Disconnect, SMALL_BYTES};

/// Limit for the answers of one reader.
pub(super) const READER_BYTES_MAX: usize = 4 << 20;
/// Ticks for which readers that take nothing may keep calls waiting.
pub(super) const STALL_TICKS: u64 = 30;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ReaderId {
    Socket(u64),
    Request(u64),
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Usage {
    /// Bytes of an answer that the node has not finished. The reader is not to blame for these.
    Reserved(usize),
    Unsent(usize),
}

pub(super) struct Ledger {
    bytes_max: usize,
    held_bytes: usize,
    /// Only the readers that hold something.
    accounts: BTreeMap<ReaderId, Account>,
    ticks: u64,
    /// The tick since which calls have waited for the shared room without a break.
    wanted_since: Option<u64>,
    pub(super) is_gateway_waiting: bool,
}

#[derive(Default)]
struct Account {
    /// Reserved and unsent bytes.
    held_bytes: usize,
    unsent_bytes: usize,
    /// The tick since which the reader has had unsent answers, and has taken none.
    stalled_since: u64,
    /// `None` for a link.
    disconnect: Option<Disconnect>,
    is_disconnecting: bool,
}

impl Account {
    fn may_be_disconnected(&self) -> bool {
        self.unsent_bytes > 0 && self.disconnect.is_some() && !self.is_disconnecting
    }

    fn begin_disconnect(&mut self) -> Option<Disconnect> {
        self.is_disconnecting = true;
        self.disconnect.clone()
    }
}

impl Ledger {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self {
            bytes_max,
            held_bytes: 0,
            accounts: BTreeMap::new(),
            ticks: 0,
            wanted_since: None,
            is_gateway_waiting: false,
        }
    }

    pub(super) fn held_bytes(&self) -> usize {
        self.held_bytes
    }

    pub(super) fn unsent_bytes(&self) -> usize {
        self.accounts.values().map(|account| account.unsent_bytes).sum()
    }

    /// Returns false if a reader must first take some of its own answers.
    pub(super) fn has_own_room(&self, reader: ReaderId, expected: usize) -> bool {
        let Some(account) = self.accounts.get(&reader) else { return true };
        if expected <= SMALL_BYTES {
            return account.held_bytes < READER_BYTES_MAX;
        }
        account.held_bytes + expected <= READER_BYTES_MAX && self.held_bytes < self.bytes_max / 4
    }

    fn has_shared_room(&self) -> bool {
        self.held_bytes < self.bytes_max / 2
    }

    /// Returns true if the node has room for another large answer. Otherwise notes that a call waits for that.
    pub(super) fn ask_for_shared_room(&mut self) -> bool {
        if !self.has_shared_room() {
            self.wanted_since.get_or_insert(self.ticks);
        }
        self.has_shared_room()
    }

    /// Returns the readers that must go, because the budget is exceeded.
    pub(super) fn add(
        &mut self,
        reader: ReaderId,
        disconnect: Option<&Disconnect>,
        usage: Usage,
    ) -> Vec<Disconnect> {
        let new_account = || Account { disconnect: disconnect.cloned(), ..Account::default() };
        let account = self.accounts.entry(reader).or_insert_with(new_account);
        let (Usage::Reserved(bytes) | Usage::Unsent(bytes)) = usage;
        if matches!(usage, Usage::Unsent(_)) {
            if account.unsent_bytes == 0 {
                account.stalled_since = self.ticks;
            }
            account.unsent_bytes += bytes;
        }
        account.held_bytes += bytes;
        self.held_bytes += bytes;
        if self.held_bytes > self.bytes_max { self.disconnect_surplus() } else { Vec::new() }
    }

    pub(super) fn remove(&mut self, reader: ReaderId, usage: Usage) {
        // An empty reservation keeps no account open.
        let Some(account) = self.accounts.get_mut(&reader) else { return };
        let (Usage::Reserved(bytes) | Usage::Unsent(bytes)) = usage;
        if matches!(usage, Usage::Unsent(_)) {
            account.unsent_bytes -= bytes;
            account.stalled_since = self.ticks;
        }
        account.held_bytes -= bytes;
        if account.held_bytes == 0 {
            self.accounts.remove(&reader);
        }
        self.held_bytes -= bytes;
        if self.has_shared_room() {
            self.wanted_since = None;
        }
    }

    /// Returns the readers that must go, because they have kept calls waiting for too long.
    pub(super) fn tick(&mut self) -> Vec<Disconnect> {
        self.ticks += 1;
        let is_long_ago = |tick: u64| self.ticks - tick >= STALL_TICKS;
        if !self.wanted_since.is_some_and(is_long_ago) {
            return Vec::new();
        }
        let stalled = self
            .accounts
            .values_mut()
            .filter(|account| account.may_be_disconnected() && is_long_ago(account.stalled_since));
        stalled.filter_map(Account::begin_disconnect).collect()
    }

    fn disconnect_surplus(&mut self) -> Vec<Disconnect> {
        let staying = self.accounts.values().filter(|account| !account.is_disconnecting);
        let mut staying_bytes: usize = staying.map(|account| account.held_bytes).sum();
        let mut disconnects = Vec::new();
        while staying_bytes > self.bytes_max {
            let candidates =
                self.accounts.values_mut().filter(|account| account.may_be_disconnected());
            let Some(slowest) = candidates.min_by_key(|account| account.stalled_since) else {
                break;
            };
            staying_bytes -= slowest.held_bytes;
            disconnects.extend(slowest.begin_disconnect());
        }
        disconnects
    }
}
