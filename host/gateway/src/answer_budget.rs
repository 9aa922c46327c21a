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
//! The gateway asks before it runs a query or proposes a command ([`AnswerBudget::may_start`]). The readers of the HTTP
//! API share a *link* to the leader, so their node asks before it forwards a call ([`Reader::reserve`]). If it has
//! expected too little, the leader hands the surplus calls back (`forwarded_calls.rs`).
//!
//! The other half of the budget takes the answers that were larger than expected. Readers are disconnected only in two
//! cases:
//!
//! - Calls have waited for the first half for three seconds without a break. All readers that have taken no answer in
//!   this time must go.
//! - The whole budget is exceeded. The readers that have taken no answer for the longest time must go.
//!
//! # Invariants
//!
//! - Only calls wait, and they wait before they run. An answer is never dropped while its reader stays connected, so no
//!   call runs twice for lack of room.
//! - A small answer never waits for another reader.
//! - A node always reads its links, whatever its own readers do. So a link waits only for the network, and the budget
//!   never disconnects it.
//! - A call that has room waits for no call that needs room. So the budget cannot deadlock.

#[cfg(test)]
mod answer_budget_test;
mod ledger;
mod sizes;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;

use self::ledger::{Ledger, ReaderId, Usage};
pub use self::sizes::{AnswerSizes, answer_bytes};
use crate::client_socket::ConnectionId;
use crate::monitor::FunctionId;

/// The largest answer that counts as small.
pub const SMALL_BYTES: usize = 16 << 10;
/// Shorter answers are not worth counting one by one. The queue of each connection limits them.
pub(crate) const COUNTED_BYTES_MIN: usize = 1 << 10;

/// Ends the connection of a reader, which drops its unsent answers.
pub type Disconnect = Arc<dyn Fn() + Send + Sync>;

/// The memory for the answers of one node. Clones share it.
#[derive(Clone)]
pub struct AnswerBudget(Arc<Shared>);

struct Shared {
    ledger: Mutex<Ledger>,
    /// A copy of the ledger's total, so that a node with only short answers needs no lock.
    held_bytes: AtomicUsize,
    sizes: AnswerSizes,
    /// Calls get the room that all readers share in the order in which they take this lock.
    line: tokio::sync::Mutex<()>,
    /// Wakes the calls of the HTTP API that wait for room.
    released: Notify,
    released_for_gateway: Notify,
    last_request: AtomicU64,
}

impl std::fmt::Debug for AnswerBudget {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AnswerBudget")
            .field("held_bytes", &self.0.held_bytes)
            .finish_non_exhaustive()
    }
}

impl AnswerBudget {
    pub fn new(bytes_max: usize) -> Self {
        Self(Arc::new(Shared {
            ledger: Mutex::new(Ledger::new(bytes_max)),
            held_bytes: AtomicUsize::new(0),
            sizes: AnswerSizes::default(),
            line: tokio::sync::Mutex::new(()),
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
        let id = ReaderId::Request(self.0.last_request.fetch_add(1, Relaxed));
        Reader { budget: self.clone(), id, disconnect: Some(disconnect) }
    }

    /// Returns the reader of a socket. A link from another node has no `disconnect`.
    pub(crate) fn socket_reader(&self, socket: u64, disconnect: Option<Disconnect>) -> Reader {
        Reader { budget: self.clone(), id: ReaderId::Socket(socket), disconnect }
    }

    /// Returns true if a connection has room for the answer of `function`. Without a function, only the connection's
    /// own answers count. After a refusal, [`Self::released`] tells the gateway when to ask again.
    pub(crate) fn may_start(&self, connection: ConnectionId, function: Option<FunctionId>) -> bool {
        let (ConnectionId::Socket(socket) | ConnectionId::Channel { socket, .. }) = connection
        else {
            // A link in memory has no socket to wait for.
            return true;
        };
        if self.0.held_bytes.load(Relaxed) == 0 {
            return true;
        }
        let expected = function.map_or(0, |function| self.sizes().expected(function));
        let mut ledger = self.0.ledger.lock();
        let has_room = ledger.has_own_room(ReaderId::Socket(socket), expected)
            && (expected <= SMALL_BYTES || ledger.ask_for_shared_room());
        ledger.is_gateway_waiting |= !has_room;
        has_room
    }

    /// Waits until room has become free after a refusal of [`Self::may_start`]. Cancel-safe.
    pub(crate) async fn released(&self) {
        self.0.released_for_gateway.notified().await;
    }

    /// Lets a tick of the gateway pass. The budget has no other clock, so a pause of the node counts against no reader.
    pub(crate) fn tick(&self) {
        let stalled = self.0.ledger.lock().tick();
        stalled.iter().for_each(|disconnect| disconnect());
    }

    /// Returns the bytes that wait for the sockets of their readers.
    pub(crate) fn unsent_bytes(&self) -> usize {
        self.0.ledger.lock().unsent_bytes()
    }

    /// Cancel-safe.
    async fn wait_until(&self, has_room: impl Fn(&mut Ledger) -> bool) {
        loop {
            // The future sees each release from its creation on, so none is missed during the check.
            let released = self.0.released.notified();
            if has_room(&mut self.0.ledger.lock()) {
                return;
            }
            released.await;
        }
    }
}

/// The recipient of answers.
#[derive(Clone)]
pub struct Reader {
    budget: AnswerBudget,
    id: ReaderId,
    disconnect: Option<Disconnect>,
}

impl std::fmt::Debug for Reader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Reader").field("id", &self.id).finish_non_exhaustive()
    }
}

impl Reader {
    pub fn sizes(&self) -> &AnswerSizes {
        self.budget.sizes()
    }

    /// Waits until this reader has taken enough of its answers for another large one, whose `expected` size may change
    /// meanwhile. Call this before [`Self::reserve`], so that a slow reader holds up nobody in the line. Cancel-safe.
    pub async fn wait_for_own_room(&self, expected: impl Fn() -> usize) {
        self.budget.wait_until(|ledger| ledger.has_own_room(self.id, expected())).await;
    }

    /// Waits in line for the room that all readers share, and takes the `expected` bytes. Cancel-safe.
    pub async fn reserve(&self, expected: impl Fn() -> usize) -> HeldBytes {
        let _first_in_line = self.budget.0.line.lock().await;
        self.budget.wait_until(Ledger::ask_for_shared_room).await;
        self.hold(expected())
    }

    /// Counts an answer that the node is still working on, whether there is room or not.
    pub fn hold(&self, bytes: usize) -> HeldBytes {
        self.add(Usage::Reserved(bytes))
    }

    /// Counts an answer that only waits for the reader, until the result and all its slices are dropped.
    pub fn unsent(&self, answer: Bytes) -> Bytes {
        if answer.len() < COUNTED_BYTES_MIN {
            return answer;
        }
        let _held = self.add(Usage::Unsent(answer.len()));
        Bytes::from_owner(UnsentAnswer { answer, _held })
    }

    fn add(&self, usage: Usage) -> HeldBytes {
        let shared = &self.budget.0;
        let mut ledger = shared.ledger.lock();
        let surplus = ledger.add(self.id, self.disconnect.as_ref(), usage);
        shared.held_bytes.store(ledger.held_bytes(), Relaxed);
        // A disconnect may drop answers, which needs the lock.
        drop(ledger);
        surplus.iter().for_each(|disconnect| disconnect());
        HeldBytes { reader: self.clone(), usage }
    }
}

/// Bytes that count against the budget until this is dropped.
#[derive(Debug)]
pub struct HeldBytes {
    reader: Reader,
    usage: Usage,
}

impl Drop for HeldBytes {
    fn drop(&mut self) {
        let shared = &self.reader.budget.0;
        let mut ledger = shared.ledger.lock();
        ledger.remove(self.reader.id, self.usage);
        shared.held_bytes.store(ledger.held_bytes(), Relaxed);
        let was_gateway_waiting = std::mem::take(&mut ledger.is_gateway_waiting);
        drop(ledger);
        shared.released.notify_waiters();
        if was_gateway_waiting {
            shared.released_for_gateway.notify_one();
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
