//! Proves that this node's data is current, whether the node leads or follows (ReadIndex; Raft dissertation, section 6.4).
//!
//! A *round* asks the leader for an index that includes all acknowledged commands, and serves all callers that arrived
//! before it began. Each caller then waits until this node has applied that index.
//!
//! A round costs the leader the same for one query as for a hundred. So a round begins at once only if this node has
//! little to do. Otherwise it waits until it has as many callers as are still being served, but at most [`DELAY_MAX`].

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use quorate_raft::machine::ApplyStatus;
use quorate_runtime::drive::{Driver, Instant};
use tokio::sync::{Notify, mpsc, oneshot};

const ROUNDS_MAX: usize = 2;
/// While this many callers are being served, the node has enough work to delay the next round.
const BUSY_CALLERS: usize = 16;
const DELAY_MAX: Duration = Duration::from_millis(5);
const CATCH_UP_BACKOFF: Duration = Duration::from_millis(200);

/// Performs one round, and returns the index. The error says why no leader has confirmed one.
pub type AskLeader = Box<dyn Fn() -> BoxFuture<'static, Result<u64, String>> + Send + Sync>;

type Reply = oneshot::Sender<Result<Confirmation, String>>;

#[derive(Debug, Clone, Copy)]
struct Confirmation {
    index: u64,
    /// `index` includes all commands that were acknowledged before this time.
    asked_at: Instant,
}

/// The rounds of one node. Cheap to clone.
#[derive(Debug, Clone)]
pub struct ReadIndex {
    shared: Arc<Shared>,
    /// Needs no bound, because the number of running requests is limited.
    arrivals: mpsc::UnboundedSender<Reply>,
}

#[derive(Debug)]
struct Shared {
    apply_status: Arc<ApplyStatus>,
    /// The callers that wait for a round, or still have its [`ConfirmedRead`].
    callers: AtomicUsize,
    caller_left: Notify,
    current_at: Mutex<Instant>,
}

impl ReadIndex {
    /// Also returns the task that runs the rounds. The caller must run it.
    pub fn new(
        driver: Driver,
        apply_status: Arc<ApplyStatus>,
        ask_leader: AskLeader,
    ) -> (Self, BoxFuture<'static, ()>) {
        let shared = Arc::new(Shared {
            apply_status,
            callers: AtomicUsize::new(0),
            caller_left: Notify::new(),
            current_at: Mutex::new(driver.now()),
        });
        let (arrivals, arrived) = mpsc::unbounded_channel();
        let task = run_rounds(Arc::clone(&shared), driver, ask_leader, arrived);
        (Self { shared, arrivals }, Box::pin(task))
    }

    /// Joins the next round. Keep the result until the query is answered. Cancel-safe.
    ///
    /// # Errors
    /// The reason why no leader has confirmed an index. Another attempt may succeed.
    pub async fn confirm(&self) -> Result<ConfirmedRead<'_>, String> {
        let caller = CountedCaller::new(&self.shared);
        let (reply, confirmation) = oneshot::channel();
        // If the task has ended, this drops `reply`.
        let _ = self.arrivals.send(reply);
        let confirmation = confirmation.await.map_err(|_| "the node is stopping")??;
        Ok(ConfirmedRead { confirmation, caller })
    }

    /// Waits until this node has applied every command that was acknowledged before the call. Waits forever without a
    /// leader. Cancel-safe.
    pub async fn catch_up(&self) {
        loop {
            match self.confirm().await {
                Ok(read) => return read.applied().await,
                Err(_) => tokio::time::sleep(CATCH_UP_BACKOFF).await,
            }
        }
    }

    /// Returns the latest time at which this node is known to have had all acknowledged commands.
    pub fn current_at(&self) -> Instant {
        *self.shared.current_at.lock()
    }
}

/// An index that includes each command which was acknowledged before [`ReadIndex::confirm`] was called.
#[derive(Debug)]
#[must_use = "the data is current only after `applied`"]
pub struct ConfirmedRead<'a> {
    confirmation: Confirmation,
    caller: CountedCaller<'a>,
}

impl ConfirmedRead<'_> {
    /// Returns the number of entries that this node still has to apply.
    pub fn lag(&self) -> u64 {
        let applied = *self.caller.0.apply_status.applied().borrow();
        self.confirmation.index.saturating_sub(applied)
    }

    /// Waits until this node has applied the index. Any later view of the data is linearizable. Cancel-safe.
    pub async fn applied(&self) {
        let Confirmation { index, asked_at } = self.confirmation;
        let shared = self.caller.0;
        shared.apply_status.wait_for(index).await;
        let mut current_at = shared.current_at.lock();
        *current_at = asked_at.max(*current_at);
    }
}

/// Counts in [`Shared::callers`] until it is dropped.
#[derive(Debug)]
struct CountedCaller<'a>(&'a Shared);

impl<'a> CountedCaller<'a> {
    fn new(shared: &'a Shared) -> Self {
        shared.callers.fetch_add(1, Relaxed);
        Self(shared)
    }
}

impl Drop for CountedCaller<'_> {
    fn drop(&mut self) {
        self.0.callers.fetch_sub(1, Relaxed);
        self.0.caller_left.notify_one();
    }
}

async fn run_rounds(
    shared: Arc<Shared>,
    driver: Driver,
    ask_leader: AskLeader,
    mut arrived: mpsc::UnboundedReceiver<Reply>,
) {
    let mut rounds = FuturesUnordered::new();
    let mut waiting: Vec<Reply> = Vec::new();
    let mut due_at = driver.now();
    loop {
        let being_served = shared.callers.load(Relaxed).saturating_sub(waiting.len());
        let is_due = rounds.is_empty() && (being_served < BUSY_CALLERS || driver.now() >= due_at);
        let is_worthwhile = rounds.len() < ROUNDS_MAX && waiting.len() >= being_served;
        if !waiting.is_empty() && (is_due || is_worthwhile) {
            let asked_at = driver.now();
            due_at = asked_at + DELAY_MAX;
            rounds.push(round(ask_leader(), asked_at, std::mem::take(&mut waiting)));
        }
        let is_delaying = !waiting.is_empty() && rounds.is_empty();
        tokio::select! {
            biased;
            Some(()) = rounds.next() => {}
            count = arrived.recv_many(&mut waiting, usize::MAX) => {
                if count == 0 {
                    return;
                }
            }
            () = shared.caller_left.notified(), if is_delaying => {}
            () = tokio::time::sleep_until(due_at), if is_delaying => {}
        }
    }
}

async fn round(
    asking: BoxFuture<'static, Result<u64, String>>,
    asked_at: Instant,
    callers: Vec<Reply>,
) {
    let confirmation = asking.await.map(|index| Confirmation { index, asked_at });
    for caller in callers {
        // The caller may have stopped waiting.
        let _ = caller.send(confirmation.clone());
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicU64;

    use futures::future::join_all;
    use tokio::time::sleep;

    use super::*;

    const ROUND_TRIP: Duration = Duration::from_millis(1);

    /// The leader answers each round with its number.
    fn start(driver: &Driver) -> ReadIndex {
        let rounds = AtomicU64::new(0);
        let ask_leader = move || -> BoxFuture<'static, Result<u64, String>> {
            let number = rounds.fetch_add(1, Relaxed) + 1;
            Box::pin(async move {
                sleep(ROUND_TRIP).await;
                Ok(number)
            })
        };
        let (read_index, task) =
            ReadIndex::new(driver.clone(), Arc::default(), Box::new(ask_leader));
        driver.task(task);
        read_index
    }

    #[tokio::test(start_paused = true)]
    async fn lone_caller_waits_only_for_its_own_round() {
        let driver = Driver::simulation(0, 0);
        let read_index = start(&driver);
        let began = driver.now();
        for round in 1..=10 {
            assert_eq!(read_index.confirm().await.unwrap().lag(), round);
        }
        assert!(driver.now() - began < 10 * DELAY_MAX / 2);
    }

    #[tokio::test(start_paused = true)]
    async fn busy_node_needs_few_rounds() {
        let read_index = start(&Driver::simulation(0, 0));
        // The queries take turns on one thread, so they end and return one by one.
        let thread = tokio::sync::Mutex::new(());
        let client = async || {
            for _ in 0..10 {
                let _read = read_index.confirm().await.unwrap();
                let _thread = thread.lock().await;
                sleep(ROUND_TRIP).await;
            }
        };
        join_all((0..128).map(|_| client())).await;
        let rounds = read_index.confirm().await.unwrap().lag();
        assert!(rounds < 1280 / 3, "{rounds} rounds for 1,280 queries");
    }
}
