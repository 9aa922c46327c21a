//! Tests of the apply queue, of the current snapshot, and of *early runs*, in which a leader runs an entry before its
//! commit. They use a disk in memory, and no module.

use std::sync::atomic::{AtomicU64, Ordering};

use futures::FutureExt;
use quorate_core::module::{Instance, Manifest, ModuleHash, ModuleLimits, ModuleRejection};
use quorate_storage::log::{Config, ExpectedIdentity};
use quorate_storage::memory_disk::MemoryDisk;
use quorate_storage::state::Options;

use super::*;
use crate::encoding::to_log_entry;

#[derive(Debug)]
struct NoModules;

impl Modules for NoModules {
    fn load(
        &self,
        _: ModuleHash,
        _: &[u8],
        _: &ModuleLimits,
    ) -> Result<Result<Manifest, ModuleRejection>, Fault> {
        Err(Fault::new("there are none"))
    }

    fn is_loaded(&self, _: ModuleHash) -> bool {
        false
    }

    fn level_max(&self) -> u32 {
        1
    }

    fn instantiate(&self, _: ModuleHash, _: &ModuleLimits) -> Result<Box<dyn Instance>, Fault> {
        Err(Fault::new("there are none"))
    }
}

#[derive(Debug)]
struct NoObserver;

impl ApplyObserver for NoObserver {
    fn entry_applied(&self, _: &[u8], _: &EntryResult, _: Duration) -> Result<(), Fault> {
        Ok(())
    }

    fn snapshot_installed(&self) {}
}

/// Returns a state machine over an empty disk, its apply loop, the handle that stops the loop, its state and its log.
/// The loop runs only if the test starts it.
fn machine() -> (
    StateMachineAdapter,
    impl Future<Output = ()> + Send + 'static,
    ApplyLoopHandle,
    StateStore,
    LogStore,
) {
    let (driver, disk) = (Driver::simulation(1, 0), MemoryDisk::new());
    let expected = ExpectedIdentity::Node { node: 1, new_incarnation: [1; 16] };
    let log = LogStore::open(&driver, &disk, &expected, Config::default(), None).unwrap();
    let durability = Arc::new(log.clone());
    let state = StateStore::open(
        Arc::new(disk),
        driver.clone(),
        durability,
        log.identity(),
        Options::default(),
    );
    let state = state.unwrap();
    let modules: Arc<dyn quorate_core::module::Modules> = Arc::new(NoModules);
    let applier = Applier {
        state: state.clone(),
        modules,
        skips: Skips::default(),
        apply_status: Arc::default(),
        metrics: Arc::new(Metrics::new()),
        driver,
        observer: Arc::new(NoObserver),
    };
    let (machine, apply_loop, ending) =
        StateMachineAdapter::new(applier, log.clone(), Arc::default());
    (machine, apply_loop, ending, state, log)
}

fn blank(index: u64) -> Entry {
    Entry { log_id: LogId::new_term_index(1, index), payload: EntryPayload::Blank }
}

#[tokio::test(start_paused = true)]
async fn apply_queue_is_limited() {
    let (mut machine, apply_loop, _ending, _, _) = machine();
    let driver = machine.applier.driver.clone();
    let taken = Arc::new(AtomicU64::new(0));
    let counted = Arc::clone(&taken);
    let entries = futures::stream::iter(0..1000_u64).map(move |index| {
        counted.fetch_add(1, Ordering::Relaxed);
        Ok((blank(index), None))
    });
    let apply = machine.apply(entries);
    tokio::pin!(apply);
    let soon = tokio::time::timeout(Duration::from_secs(1), &mut apply).await;
    assert!(soon.is_err(), "nothing applies yet");
    // One more entry was taken from the stream, and waits for room in the queue.
    assert_eq!(taken.load(Ordering::Relaxed), BACKLOG_MAX as u64 + 1);

    let running = driver.task(apply_loop);
    apply.await.unwrap();
    assert_eq!(taken.load(Ordering::Relaxed), 1000);
    drop(running);
}

/// openraft awaits `get_current_snapshot`, and stops the node if entries were purged and there is no snapshot.
#[tokio::test(start_paused = true)]
async fn current_snapshot_is_always_available_without_waiting() {
    let (mut machine, _apply_loop, _ending, state, log) = machine();
    let mut current = async || {
        let current = machine.get_current_snapshot();
        let current = current.now_or_never().expect("it does not wait").unwrap();
        current.map(|snapshot| snapshot.meta.last_log_id)
    };
    assert_eq!(current().await, None, "nothing was applied");
    let apply = async |index| {
        log.append(vec![to_log_entry(blank(index))], drop).await.unwrap();
        state.commit(LogPosition { term: 1, index }, Writes::new(), None);
    };
    apply(0).await;
    state.flush_memtable().await.unwrap();
    // This entry is not flushed.
    apply(1).await;
    let durable = Some(blank(0).log_id);
    assert_eq!(current().await, Some(durable));
    // The snapshot stays available after its last user has dropped it.
    state.flush_memtable().await.unwrap();
    apply(2).await;
    let durable = Some(blank(1).log_id);
    assert_eq!(current().await, Some(durable));
}

/// Returns entry 1, which only advances the replicated clock.
fn clock_entry(term: u64, time_us: u64) -> Entry {
    let entry = quorate_core::entry::Entry { time_us, seed: [0; 16], operations: Vec::new() };
    let payload = EntryPayload::Normal(crate::types::EntryBytes(entry.encode().into()));
    Entry { log_id: LogId::new_term_index(term, 1), payload }
}

#[tokio::test(start_paused = true)]
async fn early_run_changes_nothing_and_counts_only_for_its_own_entry() {
    let proposed = clock_entry(1, 1000);
    let replacement = clock_entry(2, 2000);
    // Applies `committed` on a new node, and returns the hash of the state. With `runs_early`, the node has run
    // `proposed` before.
    let hash_after = |committed: &Entry, runs_early: bool| {
        let (machine, _apply_loop, _ending, state, _log) = machine();
        let applier = &machine.applier;
        applier.apply(&blank(0)).unwrap();
        let mut execution = None;
        if runs_early {
            let run = EarlyRun::of(&proposed, applier).unwrap();
            assert_eq!(state.applied().map(|position| position.index), Some(0));
            execution = run.outcome_for(committed);
            assert_eq!(execution.is_some(), committed.log_id == proposed.log_id);
        }
        applier.apply_with(committed, execution).unwrap().unwrap().applied.hash
    };
    assert_ne!(hash_after(&proposed, false), hash_after(&replacement, false));
    for committed in [&proposed, &replacement] {
        assert_eq!(hash_after(committed, true), hash_after(committed, false));
    }
}

#[tokio::test(start_paused = true)]
async fn adapter_publishes_a_quick_early_run_of_the_committed_entry() {
    let (machine, _apply_loop, _ending, state, _log) = machine();
    let applier = &machine.applier;
    applier.apply(&blank(0)).unwrap();
    let entry = clock_entry(1, 1000);
    machine.early_run.set(EarlyRun::of(&entry, applier));
    assert!(machine.early_run.take_if_quick(&clock_entry(2, 1000)).is_none());
    let run = machine.early_run.take_if_quick(&entry).unwrap();

    // The apply loop waits for this entry before it runs the next one.
    let entries = [blank(0), clock_entry(1, 1000), blank(2)].map(to_log_entry);
    machine.log.append(entries.into(), drop).await.unwrap();
    let next_to_run = || early_run::wait_for_entry(&machine.log, &applier.apply_status, 2);
    assert!(next_to_run().now_or_never().is_none());

    machine.publish(&mut QueuedEntry { entry, responder: None }, run).await.unwrap();
    assert_eq!(state.applied().map(|position| position.index), Some(1));
    assert_eq!(next_to_run().await.unwrap().log_id, blank(2).log_id);
}

#[tokio::test(start_paused = true)]
async fn early_run_of_other_operations_than_calls_is_left_to_the_apply_thread() {
    let (machine, _apply_loop, _ending, _state, _log) = machine();
    machine.applier.apply(&blank(0)).unwrap();
    let operations = vec![quorate_core::entry::Operation::ExpireKeys { minutes: 0 }];
    let entry = quorate_core::entry::Entry { time_us: 1000, seed: [0; 16], operations };
    let payload = EntryPayload::Normal(crate::types::EntryBytes(entry.encode().into()));
    let entry = Entry { log_id: LogId::new_term_index(1, 1), payload };
    machine.early_run.set(EarlyRun::of(&entry, &machine.applier));
    assert!(machine.early_run.take_if_quick(&entry).is_none());
    assert!(machine.early_run.take().is_some());
}
