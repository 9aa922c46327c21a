//! A randomised test of backups: an operator who sees no alarm can rely on the archive.
//!
//! A *history* is a random sequence of [`Step`]s: commands, restarts, restores, and damage to the archive. The cluster has
//! one node, and up to two copiers run. The operator has two *signals*: the result of `verify`, and the losses that
//! the copiers show in their metrics. They are *green* if `verify` succeeds and no copier shows a loss, and otherwise *red*.
//!
//! The model, [`World`], records the state after each command. A state is *promised* once the signals have been green both
//! before and after it, until the retention ends. After each step, the test checks two rules:
//!
//! - If the signals are green, every promised state restores to the right data.
//! - If they are red, some earlier step explains that.
//!
//! `QUORATE_SEED` sets the first seed, and `QUORATE_SEEDS` the number of seeds.

use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;
use std::{env, io};

use async_trait::async_trait;
use bytes::Bytes;
use quorate_backup::{
    ClusterId, Contact, Copier, CopyStatus, Error, Point, Policy, Replay, Result, Source,
    SourceSnapshot,
};
use quorate_core::query;
use quorate_core::snapshot::SnapshotSource;
use quorate_gateway::genesis::Genesis;
use quorate_node::admin::read_log;
use quorate_node::repair::new_cluster;
use quorate_runtime::drive::Driver;
use quorate_storage::memory_disk::MemoryDisk;
use quorate_storage::segment::LogPart;
use quorate_tests::tally::Tally;
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng as _, SeedableRng as _};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::call_at;
use super::fixture::{Backup, Snapshot, key_pair};
use crate::memory::{Host, limits};

const HOUR_US: u64 = 3_600_000_000;
/// The retention of the archive.
const KEEP: Duration = Duration::from_secs(48 * 3600);
/// A copier has noticed everything after this time.
const SETTLE_TIME: Duration = Duration::from_secs(15);

/// Number of steps in a history.
const HISTORY_STEPS: usize = 30;

/// The position in [`World::processes`] of the copier that has all options, as an installed service does.
const SERVICE: usize = 0;
/// The position of a copier without options, as an operator might start it by hand.
const SECOND: usize = 1;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Commands,
    /// Moves all clocks ahead by 23 hours.
    IdleDay,
    /// Starts or kills the copier [`SERVICE`].
    ToggleService,
    /// Starts or kills the copier [`SECOND`].
    ToggleSecond,
    RestartNode,
    /// Restarts the node, and keeps a copy of its disk.
    CopyDisk,
    /// Restarts the node on that copy, so that it loses its newer entries and writes different ones.
    PutDiskBack,
    /// Replaces the cluster with one that is restored from a promised state.
    Restore,
    /// Runs a new, empty cluster at the same address for a while.
    EmptyCluster,
    DeleteObject,
    /// Flips one bit of an object.
    DamageObject,
    /// Deletes all objects.
    EmptyArchive,
}

/// Each step with its weight.
const STEPS: [(Step, u64); 12] = [
    (Step::Commands, 12),
    (Step::IdleDay, 4),
    (Step::ToggleService, 4),
    (Step::ToggleSecond, 3),
    (Step::RestartNode, 1),
    (Step::CopyDisk, 2),
    (Step::PutDiskBack, 4),
    (Step::Restore, 1),
    (Step::EmptyCluster, 1),
    (Step::DeleteObject, 3),
    (Step::DamageObject, 2),
    (Step::EmptyArchive, 1),
];

/// This many steps at the start of [`STEPS`] do not damage the archive.
const HARMLESS_STEPS: usize = 9;

/// The address from which the copiers read. It holds the node that runs there, if any.
#[derive(Default)]
struct Address(RefCell<Option<Rc<Host>>>);

/// Replaces any cause with the error of an unreachable node.
fn is_down<T>(_: T) -> Error {
    Error::Cluster("the node is down".to_owned())
}

impl Address {
    fn host(&self) -> Result<Rc<Host>> {
        self.0.borrow().clone().ok_or_else(|| is_down(()))
    }
}

#[async_trait(?Send)]
impl Source for Address {
    async fn connect(&self) -> Result<Contact> {
        let host = self.host()?;
        let cluster = ClusterId(host.group.log().identity().cluster);
        Ok(Contact { cluster, last_index: Some(host.last_entry()) })
    }

    async fn log(&self, cluster: ClusterId, from: u64) -> Result<LogPart> {
        if self.connect().await?.cluster != cluster {
            return Err(Error::Cluster("the node belongs to another cluster".to_owned()));
        }
        Ok(timeout(SETTLE_TIME, read_log(&self.host()?.group, from)).await.map_err(is_down)??)
    }

    async fn begin_snapshot(&self) -> Result<Box<dyn SourceSnapshot>> {
        let host = self.host()?;
        let opened = timeout(Duration::from_secs(1), async {
            host.group.state().build_export_snapshot().await.ok()??.open().await.ok()
        });
        let reader = opened.await.ok().flatten().ok_or_else(|| is_down(()))?;
        Ok(Box::new(OnHost { snapshot: Snapshot(reader), host: Rc::downgrade(&host) }))
    }
}

/// A snapshot that cannot be read any more once its node is gone.
struct OnHost {
    snapshot: Snapshot,
    host: Weak<Host>,
}

#[async_trait(?Send)]
impl SourceSnapshot for OnHost {
    fn index(&self) -> u64 {
        self.snapshot.index()
    }

    async fn chunks(&self) -> Result<u64> {
        self.host.upgrade().ok_or_else(|| is_down(()))?;
        self.snapshot.chunks().await
    }

    async fn chunk(&self, number: u64) -> Result<Bytes> {
        self.chunks().await?;
        self.snapshot.chunk(number).await
    }

    async fn end(&self) {
        self.snapshot.end().await;
    }
}

/// An extracted snapshot, from which a cluster is restored.
struct Chunks(Vec<Bytes>);

impl SnapshotSource for Chunks {
    fn chunk(&mut self, number: u64) -> io::Result<Option<Vec<u8>>> {
        Ok(self.0.get(number as usize).map(|chunk| chunk.to_vec()))
    }
}

/// A running copier. Dropping it is `kill -9`.
struct Process {
    status: watch::Receiver<CopyStatus>,
    run: Pin<Box<dyn Future<Output = ()>>>,
}

/// The data after a command.
#[derive(Debug, Clone, Copy)]
struct State {
    time_us: u64,
    hash: [u8; 32],
}

/// Says which promised states a check restores.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Restores {
    All,
    /// The oldest one and a random one. After any damage, all are restored anyway.
    Sample,
}

/// The system under test, and the model of what the operator may expect from it.
struct World {
    random: ChaCha8Rng,
    backup: Rc<Backup>,
    address: Rc<Address>,
    /// The running copiers, at [`SERVICE`] and [`SECOND`].
    processes: Rc<RefCell<[Option<Process>; 2]>>,
    /// The node purges its log at once, so a copier that is down can miss entries.
    has_short_log: bool,
    /// The disk for [`Step::PutDiskBack`].
    disk_copy: Option<MemoryDisk>,
    /// These states must be restorable while the signals are green.
    promised: Vec<State>,
    /// The states since the signals were last green, which the next green check promises. `None` if they
    /// have not been green since the node last lost or replaced its data.
    pending: Option<Vec<State>>,
    /// The state hashes at the end of the last [`World::settle`]. There are several, because the leader may append
    /// an entry of its own at any moment.
    recent: Vec<[u8; 32]>,
    /// Something has happened that justifies a red signal.
    has_cause: bool,
    /// Promised states may be gone for good, and a signal has said so.
    was_told: bool,
}

impl World {
    /// Draws a number below `limit`.
    fn below(&mut self, limit: u64) -> u64 {
        self.random.next_u64() % limit
    }

    fn host(&self) -> Rc<Host> {
        self.address.host().unwrap()
    }

    fn state(&self) -> State {
        let meta = query::meta(&*self.host().group.state().view()).unwrap();
        State { time_us: meta.time_us, hash: meta.hash }
    }

    /// Waits until the copiers have noticed everything, except perhaps the entries of the last two seconds.
    async fn settle(&mut self) {
        sleep(SETTLE_TIME - Duration::from_secs(2)).await;
        self.recent.clear();
        for _ in 0..20 {
            sleep(Duration::from_millis(100)).await;
            self.recent.push(self.state().hash);
        }
    }

    /// Returns the status of each running copier.
    fn statuses(&self) -> Vec<CopyStatus> {
        let processes = self.processes.borrow();
        processes.iter().flatten().map(|process| process.status.borrow().clone()).collect()
    }

    /// Starts a copier, or kills it if it runs.
    fn toggle(&mut self, number: usize) {
        let backup = Rc::clone(&self.backup);
        let address = Rc::clone(&self.address);
        let mut policy = backup.policy.clone();
        if number == SECOND {
            policy = Policy { keep: None, recipients: Vec::new(), ..policy };
        }
        let (sender, status) = watch::channel(CopyStatus::default());
        let run = Box::pin(async move {
            let source = &*address;
            let store = &backup.store;
            let driver = &backup.driver;
            Box::pin(Copier { source, store, policy, driver, status: &sender }.run()).await;
        });
        let process = &mut self.processes.borrow_mut()[number];
        *process = if process.is_none() { Some(Process { status, run }) } else { None };
    }

    /// Kills the node, and returns its disk after an outage.
    async fn kill_node(&self) -> MemoryDisk {
        let host = self.address.0.take().unwrap();
        host.driver.switch_off().await;
        let disk = host.disk.copy();
        drop(host);
        sleep(Duration::from_secs(3)).await;
        disk
    }

    async fn start_node(&mut self, disk: MemoryDisk) {
        let driver = Driver::simulation(self.random.next_u64(), self.backup.driver.wall_us());
        let host = Host::start_with(disk, |setup| {
            setup.environment.driver = driver;
            setup.environment.genesis = Arc::new(Genesis::new(limits(), Tally::new(1, 1).wasm()));
            if self.has_short_log {
                setup.settings.log_keep_bytes = 1;
                setup.settings.tuning.log_entries_kept_min = 8;
            }
        });
        let host = Box::pin(host).await.unwrap();
        self.address.0.replace(Some(Rc::new(host)));
    }

    /// Sends commands at random intervals, and records the state after each.
    async fn send_commands(&mut self, count: u64) {
        for _ in 0..count {
            sleep(Duration::from_millis(1 + self.below(600))).await;
            call_at(&self.host(), &[b'a' + self.below(3) as u8]).await;
            let state = self.state();
            if let Some(pending) = &mut self.pending {
                pending.push(state);
            }
        }
    }

    /// Restores a random promised state to a new disk. Returns `None` if there is none, or if the archive lacks it.
    async fn restored_disk(&mut self) -> Option<MemoryDisk> {
        let number = self.below(self.promised.len().max(1) as u64) as usize;
        let time_us = self.promised.get(number)?.time_us;
        let backup = &*self.backup;
        let mut chunks = Vec::new();
        let reader = backup.reader().await;
        let (archive, index) = reader.find(&Point::Time(time_us..=time_us)).await.ok()?;
        let export = Replay::up_to(&archive, backup, index).await.ok()?.export().await.ok()?;
        for number in 0..export.chunks() {
            chunks.push(export.chunk(number).await.unwrap());
        }
        let disk = MemoryDisk::new();
        let driver = Driver::simulation(self.random.next_u64(), 0);
        new_cluster::restore(Arc::new(disk.clone()), &driver, 1, Chunks(chunks)).await.unwrap();
        Some(disk.copy())
    }

    /// Picks the object that a step will delete or damage, which justifies a red signal.
    fn any_object(&mut self) -> Option<String> {
        let paths = self.backup.store.paths("");
        let path = paths.get(self.below(paths.len().max(1) as u64) as usize)?;
        self.has_cause = true;
        Some(path.clone())
    }

    async fn take(&mut self, step: Step) {
        match step {
            Step::Commands => {
                let count = 1 + self.below(5);
                self.send_commands(count).await;
            }
            Step::IdleDay => {
                for driver in [&self.backup.driver, &self.host().driver] {
                    driver.shift_wall_clock(23 * HOUR_US as i64);
                }
            }
            Step::ToggleService => self.toggle(SERVICE),
            Step::ToggleSecond => self.toggle(SECOND),
            Step::RestartNode | Step::CopyDisk => {
                let disk = self.kill_node().await;
                if step == Step::CopyDisk {
                    self.disk_copy = Some(disk.copy());
                }
                self.start_node(disk).await;
            }
            Step::PutDiskBack => {
                let Some(disk) = self.disk_copy.as_ref().map(MemoryDisk::copy) else { return };
                let end = self.host().last_entry();
                self.kill_node().await;
                // In half of the cases, pause the copiers until the new log is longer than the old one was.
                let paused = if self.below(2) == 0 { Some(self.processes.take()) } else { None };
                self.start_node(disk).await;
                self.pending = None;
                if let Some(paused) = paused {
                    self.send_commands((end + 1).saturating_sub(self.host().last_entry())).await;
                    self.processes.replace(paused);
                }
            }
            Step::Restore => {
                let Some(disk) = Box::pin(self.restored_disk()).await else { return };
                self.kill_node().await;
                self.start_node(disk).await;
                self.pending = None;
                self.disk_copy = None;
            }
            // With a damaged archive, a copier may not know which data to expect.
            Step::EmptyCluster if !self.has_cause => {
                let disk = self.kill_node().await;
                self.start_node(MemoryDisk::new()).await;
                call_at(&self.host(), b"a").await;
                sleep(SETTLE_TIME).await;
                assert!(
                    self.statuses().iter().all(|status| status.newest.is_none()),
                    "copies an empty cluster"
                );
                self.kill_node().await;
                self.start_node(disk).await;
            }
            Step::EmptyCluster => {}
            Step::DeleteObject => {
                let Some(path) = self.any_object() else { return };
                self.backup.store.objects.borrow_mut().remove(&path);
            }
            Step::DamageObject => {
                let Some(path) = self.any_object() else { return };
                let mut bytes = self.backup.store.objects.borrow()[&path].to_vec();
                let position = self.below(bytes.len().max(1) as u64) as usize;
                if let Some(byte) = bytes.get_mut(position) {
                    *byte ^= 4;
                }
                self.backup.store.objects.borrow_mut().insert(path, bytes.into());
            }
            Step::EmptyArchive => {
                self.backup.store.objects.borrow_mut().clear();
                self.has_cause = true;
            }
        }
    }

    /// Returns those of `states` that cannot be restored, with their errors. Panics if one restores to wrong data,
    /// unless a signal has warned of that.
    async fn lost(&self, states: &[State]) -> Vec<(State, Error)> {
        let mut lost = Vec::new();
        for state in states {
            match Box::pin(self.backup.restore(Point::Time(state.time_us..=state.time_us))).await {
                Ok(hash) if hash == state.hash => {}
                Ok(_) if self.was_told => lost.push((*state, is_down(()))),
                Ok(_) => panic!("{state:?} restores to other data"),
                Err(error) => lost.push((*state, error)),
            }
        }
        lost
    }

    /// Checks the two rules of this file. `is_settled` says that the copiers have had the time to notice everything.
    async fn check(&mut self, is_settled: bool, restores: Restores) {
        // A promise ends shortly before the retention does.
        let oldest_us = self.backup.driver.wall_us() - KEEP.as_micros() as u64 + HOUR_US / 10;
        self.promised.retain(|state| state.time_us >= oldest_us);

        // Read the signals.
        let statuses = self.statuses();
        let verified = self.backup.verify(true).await;
        let has_gaps = statuses.iter().any(|status| !status.losses.is_empty());
        let is_green = verified.is_ok() && !has_gaps;
        println!(
            "    verify: {:?}, gaps: {has_gaps}",
            verified.as_ref().map(|verified| verified.last)
        );

        // A red signal needs a cause, and a loss that `verify` finds must show in the metrics too.
        if !is_green {
            let is_purged = self.has_short_log
                && matches!(verified, Ok(_) | Err(Error::Lost(_) | Error::Damaged { .. }));
            assert!(self.has_cause || is_purged, "red without a cause: {verified:?} {statuses:?}");
            self.has_cause = true;
            // A process that starts without the record cannot know what was promised.
            let record = self.backup.store.objects.borrow().get("record").cloned();
            let is_record = |error: &Error| error.to_string().starts_with("record");
            self.was_told |= record.is_none() || verified.as_ref().is_err_and(is_record);
            if is_settled && matches!(verified, Err(Error::Lost(_))) && !self.was_told {
                assert!(
                    statuses.iter().all(|status| !status.losses.is_empty()),
                    "the metrics hide a loss"
                );
            }
            return;
        }

        // The signals are green. Settled copiers must be up to date, and the pending states become promised.
        if is_settled && !statuses.is_empty() {
            for status in &statuses {
                let age = status.newest.map(|newest| newest.age(&self.backup.driver));
                assert!(age.is_some_and(|age| age < SETTLE_TIME), "does not copy: {status:?}");
            }
            let newest = Box::pin(self.backup.restore(Point::Newest)).await.unwrap();
            self.recent.push(self.state().hash);
            assert!(self.recent.contains(&newest), "the newest state is not the cluster's");
            let pending = self.pending.replace(Vec::new()).unwrap_or_default();
            self.promised.extend(pending.into_iter().filter(|state| state.time_us >= oldest_us));
        }

        // The promised states must restore, unless a signal has reported their loss.
        let mut states = self.promised.clone();
        if restores == Restores::Sample && !self.has_cause && !states.is_empty() {
            states = vec![states[0], states[self.below(states.len() as u64) as usize]];
        }
        let lost = self.lost(&states).await;
        assert!(lost.is_empty() || self.was_told, "green, but lost: {lost:?}");
        self.promised.retain(|state| lost.iter().all(|(other, _)| other.hash != state.hash));
        if is_settled && !statuses.is_empty() {
            // Earlier damage does not excuse a later red signal.
            self.has_cause = false;
            self.was_told = false;
        }
    }

    /// Acts as an operator who follows the manual, until the signals are green: deletes damaged objects, and accepts losses.
    async fn repair(&mut self) {
        if self.processes.borrow()[SERVICE].is_none() {
            self.toggle(SERVICE);
        }
        for _ in 0..20 {
            self.settle().await;
            match self.backup.verify(true).await {
                Ok(_) if self.statuses().iter().all(|status| status.losses.is_empty()) => return,
                Err(Error::Damaged { object, .. }) => {
                    println!("    deleting {object}");
                    // A damaged snapshot is deleted with all its parts, whose names differ only after the last `-`.
                    let prefix: &str = match object.rsplit_once('-') {
                        Some((upload, _)) if object.contains("/snapshots/") => upload,
                        _ => &object,
                    };
                    let objects = &self.backup.store.objects;
                    objects.borrow_mut().retain(|path, _| !path.starts_with(prefix));
                }
                _ => self.backup.reader().await.accept_losses().await.unwrap(),
            }
            self.was_told = true;
        }
        panic!("stays red: {:?} {:?}", self.backup.verify(true).await, self.statuses());
    }

    /// Draws one of the `allowed` steps, according to their weights.
    fn draw_step(&mut self, allowed: &[(Step, u64)]) -> Step {
        let mut rest = self.below(allowed.iter().map(|(_, weight)| weight).sum());
        for &(step, weight) in allowed {
            if rest < weight {
                return step;
            }
            rest -= weight;
        }
        unreachable!("the drawn number is below the sum of the weights")
    }

    /// Runs a history of this many steps.
    async fn run(mut self, steps: usize) {
        self.start_node(MemoryDisk::new()).await;
        self.take(Step::CopyDisk).await;
        self.toggle(SERVICE);
        self.settle().await;
        self.check(true, Restores::Sample).await;

        for number in 1..=steps {
            // Damage excuses any red signal, and so could hide a bug. Therefore it comes only in the second half.
            let allowed = if number > steps / 2 { &STEPS } else { &STEPS[..HARMLESS_STEPS] };
            let step = self.draw_step(allowed);
            let is_settled = self.below(3) > 0;
            println!(
                "{number}: {step:?}, settles: {is_settled}, copiers: {}",
                self.statuses().len()
            );
            Box::pin(self.take(step)).await;

            let pause = Duration::from_millis(self.below(1200));
            if is_settled {
                self.settle().await;
            } else {
                sleep(pause).await;
            }
            Box::pin(self.check(is_settled, Restores::Sample)).await;
            if number == steps || (self.has_cause && self.below(3) == 0) {
                self.repair().await;
                Box::pin(self.check(true, Restores::All)).await;
            }
        }
        self.kill_node().await;
    }
}

/// Runs one history. Every second seed has an encrypted archive, and every third one a short log.
async fn run_history(seed: u64, steps: usize) {
    println!("QUORATE_SEED={seed}");
    let mut backup = Backup::at(480_000 * HOUR_US);
    backup.policy.keep = Some(KEEP);
    backup.store.latency.set(Duration::from_millis(20));
    if seed % 2 == 1 {
        let (recipient, keys) = key_pair();
        backup.policy.recipients = vec![recipient];
        backup.keys = keys;
    }
    let world = World {
        random: ChaCha8Rng::seed_from_u64(seed),
        backup: Rc::new(backup),
        address: Rc::default(),
        processes: Rc::default(),
        has_short_log: seed % 3 == 2,
        disk_copy: None,
        promised: Vec::new(),
        pending: None,
        recent: Vec::new(),
        has_cause: false,
        was_told: false,
    };

    let processes = Rc::clone(&world.processes);
    let mut history = Box::pin(world.run(steps));
    // The copiers are not `Send`, so they are polled here instead of being spawned. They run whenever the history waits.
    poll_fn(|context| {
        let ended = history.as_mut().poll(context);
        for process in processes.borrow_mut().iter_mut().flatten() {
            assert!(process.run.as_mut().poll(context).is_pending());
        }
        ended
    })
    .await;
}

async fn run_histories(first: u64, count: u64) {
    let variable = |name| env::var(name).ok().map(|number| number.parse::<u64>().unwrap());
    let first = variable("QUORATE_SEED").unwrap_or(first);
    for seed in (first..).take(variable("QUORATE_SEEDS").unwrap_or(count) as usize) {
        run_history(seed, HISTORY_STEPS).await;
    }
}

#[tokio::test(start_paused = true)]
async fn green_signals_mean_that_all_promised_states_restore() {
    run_histories(1, 2).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "soak"]
async fn green_signals_mean_that_all_promised_states_restore_in_many_histories() {
    run_histories(3, 100).await;
}
