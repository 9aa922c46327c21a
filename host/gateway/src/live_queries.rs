//! Live queries: the node runs a query again when a key that it has read changes (docs/call/live-queries.md).
//!
//! A subscription is a set of queries whose answers all belong to one log entry. It lives only in the memory of
//! this node, which may be a follower. One task runs the queries of clients and users, in `rounds.rs`. A second
//! task runs the queries of visitors, who have not signed in. Each subscription has a mailbox with its newest answers,
//! so neither these tasks nor the apply thread wait for a subscriber.
//!
//! A third task regularly *confirms* with a ReadIndex that this node is up to date. Without that, a node that is cut
//! off from the cluster would keep showing old answers as if nothing had changed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use quorate_core::module::ModuleHash;
use quorate_protocol::v2::Outcome;
use quorate_raft::machine::ApplyStatus;
use quorate_runtime::drive::{Driver, Instant};
use quorate_runtime::metrics::Metrics;
use quorate_storage::state::StateStore;
use tokio::sync::{Notify, OnceCell, mpsc, watch};

use crate::module_queries::{Asker, Queries};

mod range_index;
mod rounds;
mod shares;
mod subscribers;
mod turns;

use rounds::{Message, NewSubscription};
use shares::{Lane, MemoryBudget};
pub use shares::{Reservation, Share};

/// A BLAKE3 hash.
type Hash = [u8; 32];

/// Interval at which a node with subscriptions checks that it has the leader's data.
const CONFIRM_INTERVAL: Duration = Duration::from_secs(2);
const CONFIRM_BACKOFF: Duration = Duration::from_millis(250);
/// A node counts as cut off after this time without a confirmation. An election takes less.
const UNCONFIRMED_TIME_MAX: Duration = Duration::from_secs(8);

/// Waits until this node has applied every command that was acknowledged before the call. Returns false if no
/// majority confirms that within a few seconds.
pub type CatchUp = Box<dyn Fn() -> BoxFuture<'static, bool> + Send + Sync>;

/// The other parts of the node that live queries use.
#[derive(Debug)]
pub struct LiveQueryDeps {
    pub driver: Driver,
    pub state: StateStore,
    pub apply_status: Arc<ApplyStatus>,
    pub queries: Queries,
    pub metrics: Arc<Metrics>,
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
    last_id: AtomicU64,
    subscriptions: AtomicUsize,
    /// The log index of the last round, by [`Lane`]. The answers of all current subscriptions are valid at this entry.
    index: [AtomicU64; 2],
    memory: MemoryBudget,
    /// Counts the calls of [`LiveQueries::catch_up`].
    asked: watch::Sender<u64>,
    confirmed: watch::Sender<Confirmation>,
}

/// The last time that this node had all acknowledged commands.
#[derive(Debug, Clone, Copy)]
struct Confirmation {
    /// Number of calls of [`LiveQueries::catch_up`] that came before the confirmation began.
    asked: u64,
    began: Instant,
}

impl LiveQueries {
    /// Also returns the task, which the caller must run.
    pub fn new(deps: LiveQueryDeps, catch_up: CatchUp) -> (Self, BoxFuture<'static, ()>) {
        let shared = Arc::new(Shared {
            last_id: AtomicU64::new(0),
            subscriptions: AtomicUsize::new(0),
            index: Default::default(),
            memory: MemoryBudget::default(),
            asked: watch::Sender::new(0),
            confirmed: watch::Sender::new(Confirmation { asked: 0, began: deps.driver.now() }),
        });
        let deps = Arc::new(deps);
        let (to_clients_lane, messages) = mpsc::unbounded_channel();
        let clients_lane =
            rounds::run(Arc::clone(&deps), Arc::clone(&shared), Lane::ClientsAndUsers, messages);
        let (to_visitors_lane, messages) = mpsc::unbounded_channel();
        let visitors_lane =
            rounds::run(Arc::clone(&deps), Arc::clone(&shared), Lane::Visitors, messages);
        let confirming = confirm(Arc::clone(&shared), deps.driver.clone(), catch_up);
        let task = async {
            tokio::join!(clients_lane, visitors_lane, confirming);
        };
        let live_queries = Self { shared, messages: [to_clients_lane, to_visitors_lane] };
        (live_queries, Box::pin(task))
    }

    /// Waits until this node has applied every command that was acknowledged before the call. The first answers
    /// of a later subscription are linearizable. Waits for ever without a majority. Cancel-safe.
    pub async fn catch_up(&self) {
        let mut number = 0;
        self.shared.asked.send_modify(|asked| {
            *asked += 1;
            number = *asked;
        });
        let mut confirmed = self.shared.confirmed.subscribe();
        // The sender lives as long as `self`.
        let _ = confirmed.wait_for(|confirmation| confirmation.asked >= number).await;
    }

    /// Returns the time at which subscribers must give up on this node, unless the leader confirms it again.
    pub fn cut_off_at(&self) -> Instant {
        self.shared.confirmed.borrow().began + UNCONFIRMED_TIME_MAX
    }

    /// Reserves memory for the data of this number of queries. Returns `None` if there is no room.
    pub fn reserve(&self, share: &Share, bytes: usize, queries: usize) -> Option<Reservation> {
        self.shared.memory.reserve(share, bytes, queries)
    }

    /// Subscribes to queries that were encoded for `module`. Each payload has a number that its answers repeat.
    pub fn subscribe(
        &self,
        asker: Asker,
        share: Share,
        module: ModuleHash,
        payloads: Vec<(usize, Vec<u8>)>,
    ) -> Subscription {
        let id = self.shared.last_id.fetch_add(1, Ordering::Relaxed);
        self.shared.subscriptions.fetch_add(1, Ordering::Relaxed);
        let mailbox = Arc::<Mailbox>::default();
        let lane = share.lane();
        let group = if asker == Asker::Visitor { Some(group_of(module, &payloads)) } else { None };
        let subscription = NewSubscription {
            id,
            group,
            asker,
            share,
            module,
            payloads,
            mailbox: Arc::clone(&mailbox),
        };
        self.send(lane, Message::Subscribe(subscription));
        Subscription { id, lane, group, mailbox, live: self.clone() }
    }

    fn send(&self, lane: Lane, message: Message) {
        // If the task has ended, the node is stopping.
        let _ = self.messages[lane as usize].send(message);
    }
}

/// Returns a hash that equal subscriptions of visitors have in common. The task serves them as one.
fn group_of(module: ModuleHash, payloads: &[(usize, Vec<u8>)]) -> Hash {
    let mut hasher = blake3::Hasher::new();
    for (number, payload) in payloads {
        hasher.update(&number.to_le_bytes()).update(&payload.len().to_le_bytes()).update(payload);
    }
    hasher.update(&module.0).finalize().into()
}

/// Catches up for new subscribers, and regularly while there are any. All that wait share one confirmation.
async fn confirm(shared: Arc<Shared>, driver: Driver, catch_up: CatchUp) {
    let mut asking = shared.asked.subscribe();
    loop {
        let asked = *asking.borrow_and_update();
        let began = driver.now();
        let has_waiting_callers = asked > shared.confirmed.borrow().asked;
        let has_subscriptions = shared.subscriptions.load(Ordering::Relaxed) > 0;
        if has_waiting_callers || has_subscriptions {
            if !catch_up().await {
                driver.sleep(CONFIRM_BACKOFF).await;
                continue;
            }
            shared.confirmed.send_replace(Confirmation { asked, began });
        }
        tokio::select! {
            biased;
            _ = asking.changed() => {}
            () = driver.sleep(CONFIRM_INTERVAL) => {}
        }
    }
}

/// The answer to a query. Subscriptions with the same payload and sender share it.
#[derive(Debug)]
pub struct Answer {
    /// A success, an application error or a trap.
    pub outcome: Outcome,
    /// The first subscriber that needs the JSON converts the outcome for all others.
    pub json: OnceCell<AnswerJson>,
    /// `None` if there is no room for the answer.
    memory: Option<Reservation>,
}

/// An [`Answer`] as the HTTP API sends it.
#[derive(Debug)]
pub struct AnswerJson {
    /// The JSON of a success, or else the JSON of the problem.
    pub text: Result<String, String>,
    /// The hash of this JSON.
    pub hash: [u8; 16],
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

/// Passes answers from the task to one subscription. A newer answer replaces one that the subscriber has not taken.
#[derive(Debug, Default)]
struct Mailbox {
    content: Mutex<Content>,
    filled: Notify,
}

#[derive(Debug, Default)]
struct Content {
    update: Option<Update>,
    has_had_update: bool,
    end: Option<End>,
    progress: Progress,
}

/// A subscription begins as `New`. After that, it alternates between `Waiting` and `Current`.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Progress {
    /// The task does not know the subscription yet.
    #[default]
    New,
    /// A query has waited for its run since this time.
    Waiting(Instant),
    /// No key that the queries have read has changed since their last run.
    Current,
}

/// Dropping it unsubscribes.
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

    /// Returns an index up to which the answers of all updates so far are unchanged, if one is known.
    pub fn unchanged_until(&self) -> Option<u64> {
        // A round fills the mailboxes before it stores its index, so read them in the other order.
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
