//! Live queries: the node runs a query again when a key that it has read changes (docs/call/live-queries.md).
//!
//! A subscription is a set of queries whose answers all belong to one log entry. It lives only in the memory of
//! this node, which may be a follower.
//!
//! Subscriptions are divided into two *lanes*: one for clients and signed-in users, and one for visitors, who have not
//! signed in. Each lane has a task that works in *rounds* (`rounds.rs`). A round takes the keys that have changed, and
//! runs the queries that have read them. It puts the answers into the mailbox of each subscription, so it never waits
//! for a subscriber.
//!
//! A third task regularly *confirms* with a ReadIndex that this node is up to date. Without that, a node that is cut
//! off from the cluster would keep showing old answers as if nothing had changed.
//!
//! A query reads through a view that records ranges of keys (`host/core/src/read_set.rs`). While a node has
//! subscriptions, its apply thread collects the changed keys (`host/raft/src/machine/changed_keys.rs`).
//!
//! # Invariants
//!
//! - The changed keys are exactly those between two views: one lock covers the commit of an entry, and taking keys and
//!   view.
//! - All marked queries of a stream run over one view, or none of their answers is sent.
//! - The apply thread never waits for a query or a subscriber.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use quorate_core::module::ModuleHash;
use quorate_protocol::v2::{Outcome, TraceId};
use quorate_raft::machine::ApplyStatus;
use quorate_runtime::drive::{Driver, Instant};
use quorate_runtime::metrics::Metrics;
use quorate_storage::state::StateStore;
use tokio::sync::{Notify, OnceCell, mpsc};

use crate::module_queries::{Asker, Queries};
use crate::monitor::FunctionId;
use crate::read_index::ReadIndex;

mod queue;
mod range_index;
mod rounds;
mod shares;
mod subscribers;
mod turns;

pub use rounds::ROUND_INTERVAL;
use rounds::{Message, NewSubscription};
use shares::{Lane, MemoryBudget};
pub use shares::{Reservation, Share};

/// A BLAKE3 hash.
type Hash = [u8; 32];

/// Interval at which a node with subscriptions checks that it has the leader's data.
const CONFIRM_INTERVAL: Duration = Duration::from_secs(2);
/// A node counts as cut off after this time without a confirmation. An election takes less.
const UNCONFIRMED_TIME_MAX: Duration = Duration::from_secs(8);

/// The other parts of the node that live queries use.
#[derive(Debug)]
pub struct LiveQueryDeps {
    pub driver: Driver,
    pub state: StateStore,
    pub apply_status: Arc<ApplyStatus>,
    pub queries: Queries,
    pub read_index: ReadIndex,
    pub metrics: Arc<Metrics>,
    /// The memory of each lane.
    pub bytes_max: usize,
}

#[derive(Debug)]
pub struct LiveQuery {
    /// The answers repeat this number.
    pub number: usize,
    pub function: FunctionId,
    pub payload: Vec<u8>,
}

/// The live queries of a node. Cheap to clone.
#[derive(Debug, Clone)]
pub struct LiveQueries {
    shared: Arc<Shared>,
    /// The queue to the task of each [`Lane`]. It needs no bound, because the number of subscriptions is limited.
    messages: [mpsc::UnboundedSender<Message>; 2],
}

#[derive(Debug)]
struct Shared {
    next_id: AtomicU64,
    subscriptions: AtomicUsize,
    /// For each [`Lane`], the log index of its last round. A subscription whose queries need no new run has the
    /// answers of this entry.
    index: [AtomicU64; 2],
    /// Wakes the task of each [`Lane`].
    has_message: [Notify; 2],
    memory: MemoryBudget,
    read_index: ReadIndex,
}

impl LiveQueries {
    /// Also returns a future that runs the tasks of both lanes and the confirming task. The caller must run that
    /// future.
    pub fn new(deps: LiveQueryDeps) -> (Self, BoxFuture<'static, ()>) {
        let shared = Arc::new(Shared {
            next_id: AtomicU64::new(0),
            subscriptions: AtomicUsize::new(0),
            index: Default::default(),
            has_message: Default::default(),
            memory: MemoryBudget::new(deps.bytes_max),
            read_index: deps.read_index.clone(),
        });
        let deps = Arc::new(deps);
        let (to_clients_lane, messages) = mpsc::unbounded_channel();
        let clients_lane =
            rounds::run(Arc::clone(&deps), Arc::clone(&shared), Lane::ClientsAndUsers, messages);
        let (to_visitors_lane, messages) = mpsc::unbounded_channel();
        let visitors_lane =
            rounds::run(Arc::clone(&deps), Arc::clone(&shared), Lane::Visitors, messages);
        let confirming = confirm(Arc::clone(&shared), deps.driver.clone());
        let tasks = async {
            tokio::join!(clients_lane, visitors_lane, confirming);
        };
        let live_queries = Self { shared, messages: [to_clients_lane, to_visitors_lane] };
        (live_queries, Box::pin(tasks))
    }

    /// Returns the time at which subscribers must treat this node as cut off. Each confirmation moves this time
    /// forward.
    pub fn cut_off_at(&self) -> Instant {
        self.shared.read_index.current_at() + UNCONFIRMED_TIME_MAX
    }

    /// Reserves `bytes` for a number of `queries`, from a subscriber's `share` of the memory. Returns `None` if there
    /// is no room. Up to 2 KiB for each query are always granted, so that only large subscriptions run out of memory.
    pub fn reserve(&self, share: &Share, bytes: usize, queries: usize) -> Option<Reservation> {
        self.shared.memory.reserve(share, bytes, queries)
    }

    /// Subscribes to queries that were encoded for `module`. `asker` is the sender as the module sees it, and
    /// `share` is its budget of memory and time. After a [`ReadIndex`], the first answers are linearizable.
    pub fn subscribe(
        &self,
        asker: Asker,
        request: TraceId,
        share: Share,
        module: ModuleHash,
        queries: Vec<LiveQuery>,
    ) -> Subscription {
        let id = self.shared.next_id.fetch_add(1, Ordering::Relaxed);
        self.shared.subscriptions.fetch_add(1, Ordering::Relaxed);
        let mailbox = Arc::<Mailbox>::default();
        let lane = share.lane();
        // Visitors with equal queries form a group, which their lane serves as one subscriber.
        let group = if asker == Asker::Visitor { Some(group_of(module, &queries)) } else { None };
        let subscription = NewSubscription {
            id,
            group,
            asker,
            share,
            module,
            request,
            queries,
            mailbox: Arc::clone(&mailbox),
        };
        self.send(lane, Message::Subscribe(subscription));
        Subscription { id, lane, group, mailbox, live: self.clone() }
    }

    fn send(&self, lane: Lane, message: Message) {
        // The send fails only if the lane's task has ended, and then the node is stopping.
        let _ = self.messages[lane as usize].send(message);
        self.shared.has_message[lane as usize].notify_one();
    }
}

/// Returns a hash that equal subscriptions have in common.
fn group_of(module: ModuleHash, queries: &[LiveQuery]) -> Hash {
    let mut hasher = blake3::Hasher::new();
    for LiveQuery { number, payload, .. } in queries {
        hasher.update(&number.to_le_bytes()).update(&payload.len().to_le_bytes()).update(payload);
    }
    hasher.update(&module.0).finalize().into()
}

/// The confirming task. It runs a ReadIndex regularly while there are subscriptions.
async fn confirm(shared: Arc<Shared>, driver: Driver) {
    loop {
        driver.sleep(CONFIRM_INTERVAL).await;
        if shared.subscriptions.load(Ordering::Relaxed) > 0 {
            shared.read_index.catch_up().await;
        }
    }
}

/// The answer to a query. Subscriptions with the same payload and [`Asker`] share it.
#[derive(Debug)]
pub struct Answer {
    /// A success, an application error or a trap.
    pub outcome: Outcome,
    /// The request that the log line of this run names.
    pub request: TraceId,
    /// The outcome as JSON. The first subscriber that needs it converts the outcome for all others.
    pub json: OnceCell<AnswerJson>,
    /// The memory that the answer takes. `None` if there was no room, and then the answer is not sent.
    memory: Option<Reservation>,
}

/// An [`Answer`] as the HTTP API sends it.
#[derive(Debug)]
pub struct AnswerJson {
    /// The JSON of a success, or else the JSON of the error. Streams send a long one without a copy.
    pub text: Result<Bytes, Bytes>,
    /// The hash of this JSON.
    pub hash: [u8; 16],
    /// The stable name of the error. `None` for a success.
    pub slug: Option<String>,
}

/// The answers that have changed since the last update. The first update has all.
#[derive(Debug)]
pub struct Update {
    /// These answers, and the unchanged ones, are those of this log entry.
    pub index: u64,
    /// By the number that the subscriber has given the query.
    pub answers: BTreeMap<usize, Arc<Answer>>,
}

/// The reason why a subscription gets no more updates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End {
    /// Encode the queries for the new module, and subscribe again.
    ModuleChanged,
    /// The queries have exceeded their time twice in a minute.
    TooSlow,
    NoMemory,
}

/// Passes answers from a lane to one subscription. A newer answer replaces one that the subscriber has not taken.
#[derive(Debug, Default)]
struct Mailbox {
    content: Mutex<MailboxContent>,
    filled: Notify,
}

#[derive(Debug, Default)]
struct MailboxContent {
    update: Option<Update>,
    /// False until the first update, which must have all answers.
    has_had_update: bool,
    end: Option<End>,
    progress: Progress,
}

/// A subscription begins as `New`. After that, it alternates between `Waiting` and `Current`.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Progress {
    /// The lane's task does not know the subscription yet.
    #[default]
    New,
    /// A query has waited for its run since this time.
    Waiting(Instant),
    /// No key that the queries have read has changed since their last run.
    Current,
}

/// The subscriber's end of a subscription. Dropping it unsubscribes.
#[derive(Debug)]
pub struct Subscription {
    id: u64,
    lane: Lane,
    group: Option<Hash>,
    mailbox: Arc<Mailbox>,
    live: LiveQueries,
}

impl Subscription {
    /// Waits for changed answers. Cancel-safe.
    ///
    /// # Errors
    /// If the subscription has ended.
    pub async fn next(&self) -> Result<Update, End> {
        loop {
            if let Some(next) = self.take() {
                return next;
            }
            self.mailbox.filled.notified().await;
        }
    }

    /// Empties the mailbox without waiting. An update that is still there comes before the end of the subscription.
    fn take(&self) -> Option<Result<Update, End>> {
        let mut content = self.mailbox.content.lock();
        if let Some(update) = content.update.take() {
            return Some(Ok(update));
        }
        content.end.map(Err)
    }

    /// Returns the time since which a query has waited for its run, if one waits.
    pub fn waiting_since(&self) -> Option<Instant> {
        match self.mailbox.content.lock().progress {
            Progress::Waiting(since) => Some(since),
            Progress::New | Progress::Current => None,
        }
    }

    /// Returns a log index at which the answers that the subscriber has taken are still valid. Returns `None` if newer
    /// answers may follow: an update is in the mailbox, or a query has yet to run.
    pub fn unchanged_until(&self) -> Option<u64> {
        // A round updates the mailboxes before it stores its index. So read the index first: the mailbox is then at
        // least as new.
        let index = self.live.shared.index[self.lane as usize].load(Ordering::Acquire);
        let content = self.mailbox.content.lock();
        let has_taken_all = content.progress == Progress::Current && content.update.is_none();
        if has_taken_all { Some(index) } else { None }
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.live.shared.subscriptions.fetch_sub(1, Ordering::Relaxed);
        self.live.send(self.lane, Message::Unsubscribe { id: self.id, group: self.group });
    }
}
