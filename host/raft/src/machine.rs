//! The state machine for openraft. Entries go to the apply loop, which has its own thread.
//! Snapshots come from the state store.
//!
//! [`StateMachineAdapter`] queues the committed entries, and `apply_loop` passes each one to the [`Applier`]. The
//! applier works in two steps: it *executes* the operations, which changes nothing, and then *publishes* their writes.
//! A leader may take the first step before the entry is committed, which is an *early run*. If that leaves little to
//! publish, the adapter takes the second step itself.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt};
use openraft::entry::EntryPayload;
use openraft::storage::{ApplyResponder, EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use quorate_core::apply::{EntryResult, apply_skipping};
use quorate_core::key::Key;
use quorate_core::meter::Meter;
use quorate_core::module::Modules;
use quorate_core::overlay::Writes;
use quorate_core::state::{Fault, StateView};
use tokio::sync::{mpsc, oneshot, watch};

pub use apply_status::ApplyStatus;
use early_run::{EarlyRun, LastEarlyRun};
use known_splits::KnownSplits;
use module_times::ModuleTimer;
pub use module_times::{CallFailure, ModuleTimes, OperationRun};
use quorate_runtime::drive::Driver;
use quorate_runtime::metrics::{Metrics, observe};
use quorate_storage::LogPosition;
use quorate_storage::log::{LogEntry, LogStore};
use quorate_storage::skips::Skips;
use quorate_storage::state::{Membership, ReceivedSnapshot, StateSnapshot, StateStore};
use stopwatch::Stopwatch;

use super::encoding::{self, to_log_id, to_position};
use super::handle::NodeFailure;
use super::types::{
    AppliedEntry, ApplyResponse, Entry, LogId, Snapshot, SnapshotMeta, StoredMembership, TypeConfig,
};

pub mod activities;
mod apply_status;
pub mod changed_keys;
pub mod consistency_checks;
mod early_run;
pub mod known_splits;
mod module_times;
pub mod stopwatch;

#[cfg(test)]
mod machine_test;

/// For one in this many entries, a [`Stopwatch`] measures how long each stage takes, for the metrics.
const MEASURED_EACH: u64 = 16;
/// Capacity of the queue of the apply loop. If it is full, openraft waits.
const BACKLOG_MAX: usize = 64;

/// Gets reports about applied entries. Must not block, because the apply thread calls it.
pub trait ApplyObserver: fmt::Debug + Send + Sync {
    /// An entry with operations was applied, which took `elapsed`.
    ///
    /// # Errors
    /// If the state cannot be read. The node stops then.
    fn entry_applied(
        &self,
        entry: &[u8],
        applied: &EntryResult,
        elapsed: Duration,
    ) -> Result<(), Fault>;

    /// A snapshot has replaced the state.
    fn snapshot_installed(&self);
}

/// Applies committed entries in order.
#[derive(Debug, Clone)]
pub struct Applier {
    pub state: StateStore,
    pub modules: Arc<dyn Modules>,
    /// The operations that `quorate repair skip` has told this node to skip.
    pub skips: Skips,
    pub apply_status: Arc<ApplyStatus>,
    pub metrics: Arc<Metrics>,
    pub driver: Driver,
    pub observer: Arc<dyn ApplyObserver>,
}

/// The outcome of an entry's operations, before its writes are added to the state.
#[derive(Debug)]
struct Execution {
    result: EntryResult,
    elapsed: Duration,
    module_times: ModuleTimes,
    /// `None` unless the stages of this entry are measured.
    stopwatch: Option<Stopwatch>,
}

impl Applier {
    /// Applies a committed entry of the log, before consensus has started.
    ///
    /// # Errors
    /// As for [`Self::apply`], or if the entry does not decode.
    pub fn replay(&self, entry: LogEntry) -> Result<(), Fault> {
        let entry =
            encoding::to_raft_entry(entry).map_err(|error| Fault::new(error.to_string()))?;
        self.apply(&entry).map(drop)
    }

    /// Applies one entry. Returns `None` for a blank or membership entry, which has no operations.
    ///
    /// # Errors
    /// A fault, also if the code panics. The entry was not applied then.
    pub fn apply(&self, entry: &Entry) -> Result<Option<AppliedEntry>, Fault> {
        self.apply_with(entry, None)
    }

    /// Works like [`Self::apply`]. The operations do not run again if `execution` has their outcome.
    fn apply_with(
        &self,
        entry: &Entry,
        execution: Option<Result<Execution, Fault>>,
    ) -> Result<Option<AppliedEntry>, Fault> {
        let position = to_position(entry.log_id);
        let applied = catch_panic(position.index, || {
            assert!(
                self.state
                    .applied()
                    .is_none_or(|last| last < position && last.index + 1 == position.index),
                "entries are applied once, in order, and without a gap"
            );
            self.apply_payload(position, entry, execution)
        });
        if applied.is_ok() {
            self.apply_status.set_applied(position.index);
        }
        applied
    }

    fn apply_payload(
        &self,
        position: LogPosition,
        entry: &Entry,
        execution: Option<Result<Execution, Fault>>,
    ) -> Result<Option<AppliedEntry>, Fault> {
        match &entry.payload {
            EntryPayload::Blank => {
                self.commit_writes(position, Writes::new(), None);
                Ok(None)
            }
            EntryPayload::Membership(membership) => {
                let stored = StoredMembership::new(Some(entry.log_id), membership.clone());
                let encoded = encoding::encode_stored_membership(&stored).into();
                let membership = Membership { position, encoded };
                self.commit_writes(position, Writes::new(), Some(membership));
                Ok(None)
            }
            EntryPayload::Normal(bytes) => {
                let execution = match execution {
                    Some(execution) => execution?,
                    None => self.execute(self.state.view(), position.index, &bytes.0)?,
                };
                self.publish(position, &bytes.0, execution).map(Some)
            }
        }
    }

    /// Runs the operations of an entry through `core`, and changes nothing. Takes `view` by value so that it is dropped
    /// before the writes are published: while a view exists, the memtable must keep the values that they overwrite.
    fn execute(
        &self,
        mut view: Arc<dyn StateView>,
        index: u64,
        bytes: &[u8],
    ) -> Result<Execution, Fault> {
        let began = self.driver.now();
        let skips = self.skips.of_entry(index, bytes)?;
        if !skips.is_empty() {
            tracing::warn!(index, ?skips, "skipping operations");
        }
        // For a sample of the entries, a stopwatch measures where the time goes. `core` tells it through `meter` which
        // stage is running, and a wrapper around the view tells it about each read.
        let stopwatch = index.is_multiple_of(MEASURED_EACH).then(|| Stopwatch::start(&self.driver));
        let meter = stopwatch.clone().map(|stopwatch| Arc::new(stopwatch) as Arc<dyn Meter>);
        if let Some(stopwatch) = &stopwatch {
            view = stopwatch.reading(view);
        }
        // Unlike the stopwatch, this timer of the module's calls runs for every entry.
        let module_timer = ModuleTimer::default();
        let modules = module_timer.wrap(&*self.modules, &self.driver);
        let result = apply_skipping(&view, &modules, index, bytes, &skips, meter)?;
        if let Some(stopwatch) = &stopwatch {
            stopwatch.pause();
        }
        let elapsed = self.driver.now().saturating_duration_since(began);
        Ok(Execution { result, elapsed, module_times: module_timer.take_times(), stopwatch })
    }

    /// Adds the writes of a committed entry to the state, and tells the observer.
    fn publish(
        &self,
        position: LogPosition,
        bytes: &[u8],
        execution: Execution,
    ) -> Result<AppliedEntry, Fault> {
        let Execution { mut result, elapsed, module_times, stopwatch } = execution;
        assert_eq!(result.index, position.index, "an early run belongs to the committed entry");
        // An entry that ran early has since waited for its commit. To leave this wait out of the measured time, pretend
        // that the execution has ended just now.
        let began = self.driver.now() - elapsed;
        let changes_splits = KnownSplits::may_change_with(&result);
        if let Some(stopwatch) = stopwatch {
            stopwatch.resume();
            // The stopwatch counts the time of this closure as spent on the state.
            stopwatch.state(|| self.store_result(position, &mut result));
            stopwatch.stop(&self.metrics);
        } else {
            self.store_result(position, &mut result);
        }
        // `apply_status` caches the state's records of splits, and this entry may have changed them.
        if changes_splits {
            self.apply_status.read_splits(&*self.state.view())?;
        }
        let ended = self.driver.now();
        let elapsed = ended.saturating_duration_since(began);
        self.observer.entry_applied(bytes, &result, elapsed)?;
        self.update_metrics(&result, elapsed);
        Ok(AppliedEntry { applied: Arc::new(result), began, ended, module_times })
    }

    /// Adds the writes of an entry to the state, and begins the consistency check that it may ask for. Then publishes
    /// the new hash of the state, and the step of a running migration.
    fn store_result(&self, position: LogPosition, applied: &mut EntryResult) {
        let writes = std::mem::take(&mut applied.writes);
        self.commit_writes(position, writes, None);
        // In a consistency check, all nodes compare this range of keys. They read it from the disk, after a flush.
        if let Some(range) = applied.consistency_check.take() {
            let flushed = self.state.start_check_flush();
            self.apply_status.consistency_checks().begin(applied.index, range, flushed);
        }
        self.apply_status.add_hash(applied.index, applied.hash);
        self.apply_status.set_migration_step(applied.migration_step);
    }

    /// Makes the writes of an entry visible in the state, in one step. This is not Raft's commit.
    fn commit_writes(&self, position: LogPosition, writes: Writes, membership: Option<Membership>) {
        // Live queries and the check of a deployment need to know which keys change, and each has a collector for them.
        // `record` adds the keys, and returns a guard that keeps the collector locked until the state has changed. So a
        // reader that takes the keys and a view under this lock sees this entry in both, or in neither.
        let collectors = self.apply_status.changed_keys().each_ref();
        let _collector_locks = collectors
            .map(|collector| collector.record(position.index, writes.keys().map(Key::as_slice)));
        self.state.commit(position, writes, membership);
    }

    fn update_metrics(&self, applied: &EntryResult, elapsed: Duration) {
        let metrics = &self.metrics;
        metrics.proposals_applied.inc();
        // The help text of `slow_apply` names this limit.
        if elapsed.as_millis() > 100 {
            metrics.slow_apply.inc();
        }
        let stats = &applied.stats;
        metrics.module_fuel_consumed.inc_by(stats.fuel);
        metrics.module_calls.inc_by(stats.calls.into());
        metrics.module_hook_failures.inc_by(stats.hook_failures.into());
        metrics.response_cache_hits.inc_by(stats.cache_hits.into());
        metrics.response_cache_evictions.inc_by(stats.evictions.into());
        for trap in &stats.traps {
            let code = quorate_runtime::metrics::TrapCode {
                code: quorate_runtime::metrics::Slug(trap.slug()),
            };
            metrics.module_traps.get_or_create(&code).inc();
        }
        let entry =
            quorate_runtime::metrics::Entry { entry: quorate_runtime::metrics::Slug("apply") };
        observe(&metrics.module_apply_duration.get_or_create(&entry), elapsed);
    }
}

/// Runs `work` for the entry at `index`, and turns a panic into a fault.
fn catch_panic<T>(index: u64, work: impl FnOnce() -> Result<T, Fault>) -> Result<T, Fault> {
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<&str>().copied();
        let text = text.or_else(|| panic.downcast_ref::<String>().map(String::as_str));
        let text = text.unwrap_or("no text");
        Err(Fault::new(format!("applying entry {index} panicked: {text}")))
    })
}

struct QueuedEntry {
    entry: Entry,
    responder: Option<ApplyResponder<TypeConfig>>,
}

impl QueuedEntry {
    /// Applies the entry, and answers its proposer. After a fault, the responder stays unused. Cancel-safe.
    async fn apply(&mut self, applier: &Applier, early_run: Option<EarlyRun>) -> Result<(), Fault> {
        // Wait while the unflushed changes exceed their budget of disk space.
        applier.state.wait_for_disk_budget().await;
        // A simulation lets time pass here.
        applier.driver.before_apply().await;
        let execution = early_run.and_then(|run| run.outcome_for(&self.entry));
        let applied = applier.apply_with(&self.entry, execution)?;
        if let Some(responder) = self.responder.take() {
            responder.send(ApplyResponse(applied));
        }
        Ok(())
    }

    /// Returns true if this node has proposed the entry, as the leader, and has not applied it yet.
    fn is_own(&self) -> bool {
        self.responder.is_some()
    }
}

enum Work {
    Apply(Box<QueuedEntry>),
    /// Answered when all earlier entries are applied. `StateMachineAdapter::apply` queues a barrier after the entries
    /// of each call.
    Barrier(oneshot::Sender<()>),
}

/// openraft's state machine. Passes entries to the apply loop.
#[derive(Debug)]
pub struct StateMachineAdapter {
    work: mpsc::Sender<Work>,
    applier: Applier,
    log: LogStore,
    early_run: LastEarlyRun,
    failure: Arc<NodeFailure>,
    /// Must be the last field. Fields are dropped in order, so the handles of the state are gone before it.
    _alive: Alive,
}

/// Held by everything that can still change the state. Nothing is sent: the channel closes when all holders are gone.
type Alive = mpsc::Sender<()>;

/// Stops the apply loop after openraft has stopped.
#[derive(Debug)]
pub struct ApplyLoopHandle {
    stop: watch::Sender<bool>,
    alive: mpsc::Receiver<()>,
}

impl ApplyLoopHandle {
    /// Tells the loop to stop after the current entry, and to drop the queued ones. Also stops a
    /// loop that waits because an entry could not be applied.
    pub fn stop(&self) {
        self.stop.send_replace(true);
    }

    /// Waits until neither the loop nor openraft can change the state. Cancel-safe.
    pub async fn stopped(&mut self) {
        while self.alive.recv().await.is_some() {}
    }
}

impl StateMachineAdapter {
    /// Returns the state machine, the apply loop, which the caller must run, and a handle to stop
    /// it.
    pub fn new(
        applier: Applier,
        log: LogStore,
        failure: Arc<NodeFailure>,
    ) -> (Self, impl Future<Output = ()> + Send + 'static, ApplyLoopHandle) {
        let (work, queue) = mpsc::channel(BACKLOG_MAX);
        let (stop, stopping) = watch::channel(false);
        let (alive_sender, alive) = mpsc::channel(1);
        let early_run = LastEarlyRun::default();
        let apply_loop = apply_loop(
            alive_sender.clone(),
            applier.clone(),
            log.clone(),
            early_run.clone(),
            Arc::clone(&failure),
            queue,
            stopping,
        );
        let adapter = Self { work, applier, log, early_run, failure, _alive: alive_sender };
        (adapter, apply_loop, ApplyLoopHandle { stop, alive })
    }

    /// Publishes a [quick](EarlyRun::is_quick_to_publish) early run in this task. The queue of the apply loop must be
    /// empty.
    async fn publish(&self, queued: &mut QueuedEntry, run: EarlyRun) -> Result<(), std::io::Error> {
        let applied = tokio::select! {
            biased;
            applied = queued.apply(&self.applier, Some(run)) => applied,
            () = self.work.closed() => return Err(stopped()),
        };
        let Err(fault) = applied else { return Ok(()) };
        self.failure.set(fault);
        // Like the apply loop, do not answer openraft until that loop is stopped.
        self.work.closed().await;
        Err(stopped())
    }
}

/// Waits until the loop is told to stop. Waits forever if the handle is dropped.
async fn wait_for_stop(stopping: &mut watch::Receiver<bool>) {
    if stopping.wait_for(|stop| *stop).await.is_err() {
        std::future::pending::<()>().await;
    }
}

/// Applies the queued entries in order, and sends each result to openraft.
async fn apply_loop(
    // Must be the first parameter. Parameters are dropped in reverse order, so `applier` is gone before it.
    _alive: Alive,
    applier: Applier,
    log: LogStore,
    early_run: LastEarlyRun,
    failure: Arc<NodeFailure>,
    mut queue: mpsc::Receiver<Work>,
    mut stopping: watch::Receiver<bool>,
) {
    // The index of the next entry to run early. Only a leader runs entries early.
    let mut next_to_run: Option<u64> = None;
    loop {
        let log = &log;
        let status = &*applier.apply_status;
        // Without `next_to_run`, this gives `None` at once, which disables its branch below.
        let next_entry = async move { early_run::wait_for_entry(log, status, next_to_run?).await };
        let work = tokio::select! {
            biased;
            () = wait_for_stop(&mut stopping) => return,
            work = queue.recv() => work,
            Some(entry) = next_entry => {
                next_to_run = None;
                let run = EarlyRun::of(&entry, &applier);
                // The adapter may publish this entry, and then it never passes through the queue.
                if run.as_ref().is_some_and(EarlyRun::is_quick_to_publish) {
                    next_to_run = Some(entry.log_id.index + 1);
                }
                early_run.set(run);
                continue;
            }
        };
        let Some(work) = work else { return };
        let mut queued = match work {
            Work::Apply(queued) => queued,
            Work::Barrier(reached) => {
                // openraft may have stopped waiting because it shuts down.
                let _ = reached.send(());
                continue;
            }
        };
        next_to_run = if queued.is_own() { Some(queued.entry.log_id.index + 1) } else { None };
        let applied = tokio::select! {
            biased;
            applied = queued.apply(&applier, early_run.take()) => applied,
            () = wait_for_stop(&mut stopping) => return,
        };
        if let Err(fault) = applied {
            failure.set(fault);
            // Do not answer openraft, and keep the queue open. An error would stop openraft at once, but this node
            // still needs it to transfer leadership. The node's maintenance task sees `failure`, and does that.
            return wait_for_stop(&mut stopping).await;
        }
    }
}

fn stopped() -> std::io::Error {
    std::io::Error::other("the apply loop has ended")
}

impl RaftStateMachine<TypeConfig> for StateMachineAdapter {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), std::io::Error> {
        let state = &self.applier.state;
        Ok((state.applied().map(to_log_id), membership(state)?))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), std::io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, std::io::Error>> + Unpin + Send,
    {
        // The previous call has waited for its barrier.
        let mut is_queue_empty = true;
        while let Some(entry) = entries.next().await {
            let (entry, responder) = entry?;
            let mut queued = Box::new(QueuedEntry { entry, responder });
            if is_queue_empty
                && queued.is_own()
                && let Some(run) = self.early_run.take_if_quick(&queued.entry)
            {
                self.publish(&mut queued, run).await?;
            } else {
                is_queue_empty = false;
                self.work.send(Work::Apply(queued)).await.map_err(|_| stopped())?;
            }
        }
        if is_queue_empty {
            return Ok(());
        }
        // openraft takes the entries as applied when this call returns.
        let (reached, barrier) = oneshot::channel();
        self.work.send(Work::Barrier(reached)).await.map_err(|_| stopped())?;
        barrier.await.map_err(|_| stopped())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        let Applier { state, metrics, driver, .. } = self.applier.clone();
        SnapshotBuilder { state, metrics, driver }
    }

    async fn install_snapshot(
        &mut self,
        _meta: &SnapshotMeta,
        snapshot: SnapshotData,
    ) -> Result<(), std::io::Error> {
        let SnapshotData::Received(received) = snapshot else {
            return Err(std::io::Error::other("only a received snapshot is installed"));
        };
        let installed = self.applier.state.install(*received).await;
        let position = installed.map_err(std::io::Error::other)?;
        // After this call openraft purges the log up to the snapshot. The log refuses that unless
        // it knows that the state is durable up to there.
        self.log.set_purge_floor(position.index).await?;
        self.applier.observer.snapshot_installed();
        let restarted = self.applier.apply_status.restart_from(&self.applier.state);
        restarted.map_err(std::io::Error::other)
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, std::io::Error> {
        self.applier.state.current_snapshot().map(into_snapshot).transpose()
    }
}

/// Returns the membership in the state.
///
/// # Errors
/// If it does not decode.
pub fn membership(state: &StateStore) -> Result<StoredMembership, std::io::Error> {
    decode_membership(state.membership().as_ref())
}

#[derive(Debug)]
pub struct SnapshotBuilder {
    state: StateStore,
    metrics: Arc<Metrics>,
    driver: Driver,
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> Result<Snapshot, std::io::Error> {
        let started = self.driver.now();
        let built = self.state.build_snapshot().await;
        let built = built.map_err(std::io::Error::other)?;
        let elapsed = self.driver.now().saturating_duration_since(started);
        observe(&self.metrics.snapshot_build_duration, elapsed);
        into_snapshot(built.ok_or_else(|| std::io::Error::other("nothing was applied yet"))?)
    }
}

#[derive(Debug)]
pub enum SnapshotData {
    /// A snapshot of this node, to be sent.
    Own(StateSnapshot),
    /// A snapshot of another node, to be installed.
    Received(Box<ReceivedSnapshot>),
}

fn into_snapshot(snapshot: StateSnapshot) -> Result<Snapshot, std::io::Error> {
    let meta = SnapshotMeta {
        last_log_id: Some(to_log_id(snapshot.position())),
        last_membership: decode_membership(snapshot.membership())?,
    };
    Ok(Snapshot { meta, snapshot: SnapshotData::Own(snapshot) })
}

/// Returns openraft's description of a received snapshot.
pub fn received_meta(received: &ReceivedSnapshot) -> Result<SnapshotMeta, std::io::Error> {
    Ok(SnapshotMeta {
        last_log_id: Some(to_log_id(received.position())),
        last_membership: decode_membership(received.membership())?,
    })
}

fn decode_membership(membership: Option<&Membership>) -> Result<StoredMembership, std::io::Error> {
    match membership {
        Some(membership) => Ok(encoding::decode_stored_membership(&membership.encoded)?),
        None => Ok(StoredMembership::default()),
    }
}
