//! Back pressure for answers: **a call starts only when its reader has room for the answer.**
//!
//! A [`Reader`] is a ZeroMQ connection, or one HTTP request. An *answer* is anything that the node sends to a reader.
//! An answer counts against the node's [`AnswerBudget`] until the reader's socket has taken it.
//!
//! The size of an answer is known only afterwards, so a call is expected to answer as its function recently has
//! ([`AnswerSizes`]). An answer is *large* above [`SMALL_BYTES`]. A reader has room:
//!
//! | for | while the reader holds | and all readers hold |
//! |---|---|---|
//! | a small answer | less than 4 MiB | any amount |
//! | its only large answer | nothing | less than half of the budget |
//! | a further large answer | at most 4 MiB with that answer | less than a quarter |
//!
//! The gateway asks before it runs a query or proposes a command ([`AnswerBudget::may_start`]), and the HTTP API waits in
//! line ([`Reader::reserve`]). Other nodes are not readers: their [links](crate::links) have credit instead.
//!
//! The other half of the budget takes the answers that were larger than expected. Readers are disconnected only in two
//! cases:
//!
//! - Calls have waited for the first half for three seconds without a break. All readers that have taken no answer in
//!   this time must go.
//! - The whole budget is exceeded. The readers that have taken no answer for the longest time must go.
//!
//! `ledger.rs` has these rules and all accounts. This file adds the lock, the waiting, and guards that release bytes.
//!
//! # Invariants
//!
//! - Only calls wait, and they wait before they run. An answer is never dropped while its reader stays connected, so no
//!   call runs twice for lack of room.
//! - A small answer never waits for another reader.
//! - Bytes for other nodes take no room from readers, and never disconnect one.
//! - Reserved room alone never withholds credit, and a call that has credit needs no more room. So the budget cannot
//!   deadlock.

#[cfg(test)]
mod answer_budget_test;
mod ledger;
mod line;
mod sizes;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_raft::types::NodeId;
use tokio::sync::{Notify, oneshot};

use self::ledger::{AccountId, ChargeId, ChargeState, Ledger};
use self::line::{Party, Waiter};
pub use self::sizes::{AnswerSizes, answer_bytes};
use crate::client_socket::ConnectionId;

/// The largest answer that counts as small.
pub const SMALL_BYTES: usize = 16 << 10;
/// Shorter messages are not worth counting one by one. Their number is limited anyway.
pub const COUNTED_BYTES_MIN: usize = 1 << 10;

/// Ends the connection of a reader, which drops its unsent answers.
pub type Disconnect = Arc<dyn Fn() + Send + Sync>;

/// The memory for the answers of one node. Clones share it.
#[derive(Clone)]
pub struct AnswerBudget(Arc<Shared>);

struct Shared {
    ledger: Mutex<Ledger>,
    /// True while the ledger has no charge, so that a node with only short answers needs no lock.
    is_unused: AtomicBool,
    sizes: AnswerSizes,
    released: Notify,
    released_for_gateway: Notify,
    last_request: AtomicU64,
}

impl std::fmt::Debug for AnswerBudget {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AnswerBudget").finish_non_exhaustive()
    }
}

impl AnswerBudget {
    pub fn new(bytes_max: usize) -> Self {
        Self(Arc::new(Shared {
            ledger: Mutex::new(Ledger::new(bytes_max)),
            is_unused: AtomicBool::new(true),
            sizes: AnswerSizes::default(),
            released: Notify::new(),
            released_for_gateway: Notify::new(),
            last_request: AtomicU64::new(0),
        }))
    }

    pub fn sizes(&self) -> &AnswerSizes {
        &self.0.sizes
    }

    /// Returns the reader for a new HTTP request.
    pub fn request_reader(&self, disconnect: Disconnect) -> Reader {
        self.reader(self.new_request(), Some(disconnect))
    }

    /// Returns the owner of an event that several streams share. All such events wait in line as one reader.
    pub fn event_reader(&self) -> Reader {
        Reader { party: Party::Events, ..self.reader(self.new_request(), None) }
    }

    /// Returns the reader of a socket. The socket of another node has no `disconnect`.
    pub(crate) fn socket_reader(&self, socket: u64, disconnect: Option<Disconnect>) -> Reader {
        let account = match disconnect {
            Some(_) => AccountId::ClientSocket(socket),
            None => AccountId::NodeSocket(socket),
        };
        self.reader(account, disconnect)
    }

    /// Returns the account for the credit that this leader uses on its link to `node`.
    pub(crate) fn follower(&self, node: NodeId) -> Reader {
        self.reader(AccountId::Follower(node), None)
    }

    fn new_request(&self) -> AccountId {
        AccountId::Request(self.0.last_request.fetch_add(1, Relaxed))
    }

    fn reader(&self, account: AccountId, disconnect: Option<Disconnect>) -> Reader {
        Reader { budget: self.clone(), account, party: Party::Account(account), disconnect }
    }

    /// Returns the window of credit that this node grants to each link, in bytes.
    pub fn window(&self) -> usize {
        self.0.ledger.lock().own_window()
    }

    /// Sets the window for [`Reader::reserve_credit`]. Until a leader has granted one, it equals [`Self::window`].
    pub fn set_leader_window(&self, bytes: usize) {
        self.change(|ledger| ledger.set_leader_window(bytes));
    }

    /// Waits until this node has the memory for another window of responses and events. Cancel-safe.
    pub async fn wait_for_spare_room(&self) {
        loop {
            // The future sees each release from its creation on, so none is missed during the check.
            let released = self.0.released.notified();
            if self.change(Ledger::ask_for_spare_room) {
                return;
            }
            released.await;
        }
    }

    /// Returns true if a connection has room for an answer of the `expected` size. After a refusal,
    /// [`Self::released`] tells the gateway when to ask again.
    pub(crate) fn may_start(&self, connection: ConnectionId, expected: usize) -> bool {
        let (ConnectionId::Socket(socket) | ConnectionId::Channel { socket, .. }) = connection
        else {
            // A connection in memory has no socket to wait for.
            return true;
        };
        if self.0.is_unused.load(Relaxed) {
            return true;
        }
        let mut ledger = self.0.ledger.lock();
        let has_room = ledger.ask_for_socket_room(socket, expected);
        ledger.is_gateway_waiting |= !has_room;
        has_room
    }

    /// Waits until room has become free after a refusal of [`Self::may_start`]. Cancel-safe.
    pub(crate) async fn released(&self) {
        self.0.released_for_gateway.notified().await;
    }

    /// Lets a tick of the gateway pass. The budget has no other clock, so a pause of the node counts against no reader.
    pub(crate) fn tick(&self) {
        self.change(Ledger::tick);
    }

    /// Returns the bytes that wait for a socket.
    pub(crate) fn unsent_bytes(&self) -> usize {
        self.0.ledger.lock().unsent_bytes()
    }

    /// Changes the ledger, and then disconnects the readers that it has evicted.
    fn change<T>(&self, change: impl FnOnce(&mut Ledger) -> T) -> T {
        let mut ledger = self.0.ledger.lock();
        let result = change(&mut ledger);
        self.0.is_unused.store(ledger.is_empty(), Relaxed);
        let evicted = std::mem::take(&mut ledger.evicted);
        // A disconnect may drop answers, which needs the lock.
        drop(ledger);
        evicted.iter().for_each(|disconnect| disconnect());
        result
    }
}

/// The recipient of answers.
#[derive(Clone)]
pub struct Reader {
    budget: AnswerBudget,
    account: AccountId,
    party: Party,
    disconnect: Option<Disconnect>,
}

impl std::fmt::Debug for Reader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Reader").field("account", &self.account).finish_non_exhaustive()
    }
}

impl Reader {
    /// Makes this reader share its turns in line with all other visitors.
    #[must_use]
    pub fn among_visitors(self) -> Self {
        Self { party: Party::Visitors, ..self }
    }

    pub fn sizes(&self) -> &AnswerSizes {
        self.budget.sizes()
    }

    /// Waits in line until this reader has room for an answer, and takes its `bytes`. Cancel-safe.
    pub async fn reserve(&self, bytes: usize) -> HeldBytes {
        self.wait_in_line(self.account, bytes).await
    }

    /// Waits in line until the link to the leader has credit for a command, and takes its `bytes`. Cancel-safe.
    pub async fn reserve_credit(&self, bytes: usize) -> HeldBytes {
        self.wait_in_line(AccountId::Leader, bytes).await
    }

    async fn wait_in_line(&self, account: AccountId, bytes: usize) -> HeldBytes {
        let (wake, admitted) = oneshot::channel();
        let waiter = Waiter { account, party: self.party, bytes, wake };
        let charge = self.budget.change(|ledger| ledger.reserve(waiter));
        // Dropping the guard also leaves the line.
        let held = HeldBytes { reader: self.clone(), charge, bytes };
        admitted.await.expect("a waiter stays in line until it is admitted");
        held
    }

    /// Counts bytes that the reader cannot take yet, whether there is room or not.
    pub fn hold(&self, bytes: usize) -> HeldBytes {
        self.charge(bytes, ChargeState::Reserved)
    }

    pub(crate) fn held_bytes(&self) -> usize {
        self.budget.0.ledger.lock().held_by(self.account)
    }

    /// Counts an answer that only waits for the reader, until the result and all its slices are dropped.
    pub fn unsent(&self, answer: Bytes) -> Bytes {
        if answer.len() < COUNTED_BYTES_MIN {
            return answer;
        }
        let _held = self.charge(answer.len(), ChargeState::Unsent);
        Bytes::from_owner(UnsentAnswer { answer, _held })
    }

    /// Like [`Self::unsent`], for an event whose bytes an [`AnswerBudget::event_reader`] counts already. A reader that
    /// never takes the event can still lose its connection.
    pub fn unsent_shared(&self, answer: Bytes) -> Bytes {
        let _held = self.charge(0, ChargeState::Unsent);
        Bytes::from_owner(UnsentAnswer { answer, _held })
    }

    fn charge(&self, bytes: usize, state: ChargeState) -> HeldBytes {
        let disconnect = self.disconnect.as_ref();
        let charge =
            self.budget.change(|ledger| ledger.charge(self.account, bytes, state, disconnect));
        HeldBytes { reader: self.clone(), charge, bytes }
    }
}

/// Bytes that count against an account until this is dropped.
#[derive(Debug)]
pub struct HeldBytes {
    reader: Reader,
    charge: ChargeId,
    bytes: usize,
}

impl HeldBytes {
    pub fn bytes(&self) -> usize {
        self.bytes
    }
}

impl Drop for HeldBytes {
    fn drop(&mut self) {
        let budget = &self.reader.budget;
        let was_gateway_waiting = budget.change(|ledger| {
            ledger.release(self.charge);
            std::mem::take(&mut ledger.is_gateway_waiting)
        });
        budget.0.released.notify_waiters();
        if was_gateway_waiting {
            budget.0.released_for_gateway.notify_one();
        }
    }
}

struct UnsentAnswer {
    answer: Bytes,
    _held: HeldBytes,
}

impl AsRef<[u8]> for UnsentAnswer {
    fn as_ref(&self) -> &[u8] {
        &self.answer
    }
}
