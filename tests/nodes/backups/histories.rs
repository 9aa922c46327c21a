//! A randomised test of backups: an operator who sees no alarm can rely on the archive.
//!
//! A cluster of one node runs commands, and up to two *copiers* (`quorate backup run`) copy it to the archive. The
//! operator's *signals* are *green* if `verify` succeeds and no copier's metrics show a loss, and otherwise *red*.
//!
//! A *history* is a random sequence of [`Step`]s, such as this one:
//!
//! 1. A command runs. The state after it is *pending*, because the copiers may not have it yet.
//! 2. The copiers catch up, and the signals are green. The state is now *promised* until the retention ends.
//! 3. An object that this state needs is deleted, so the signals turn red.
//! 4. The operator repairs the archive by accepting the loss, and the signals must turn green. The operator is now
//!    *warned*: the state is gone, but that is no surprise. Every history ends with such a repair.
//!
//! After each step, the test checks two rules:
//!
//! - If the signals are green, every promised state restores to the right data, unless the operator was warned.
//! - If they are red, some earlier step explains that.
//!
//! `QUORATE_SEED` sets the first seed, and `QUORATE_SEEDS` the number of seeds.

mod copies;

use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;
use std::{env, io};

use async_trait::async_trait;
use bytes::Bytes;
use futures::future::join;
use quorate_backup::{
    ClusterId, Contact, Copier, CopyStatus, Error, Owner, Point, Policy, Replay, Result, Source,
    SourceSnapshot, Verified,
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
/// After this time, a copier is *settled*: it has noticed every change of the cluster and of the archive.
const SETTLE_TIME: Duration = Duration::from_secs(15);

/// The argument of `verify` with which it replays from each snapshot.
const FROM_EACH_SNAPSHOT: bool = true;

/// Number of steps in a history.
const HISTORY_STEPS: usize = 30;

/// The position in [`World::processes`] of the main copier. Like an installed service, it has the options for retention
/// and encryption.
const SERVICE: usize = 0;
/// The position of a second copier without these options, as an operator might start it by hand.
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

fn node_is_down() -> Error {
    Error::Cluster("the node is down".to_owned())
}

impl Address {
    fn host(&self) -> Result<Rc<Host>> {
        self.0.borrow().clone().ok_or_else(node_is_down)
    }
}

#[async_trait(?Send)]
impl Source for Address {
    async fn connect(&self) -> Result<Contact> {
        let host = self.host()?;
        let cluster = ClusterId(host.group.log().identity().cluster);
        let wall_us = Some(host.driver.wall_us());
        let last_index = Some(host.last_entry());
        Ok(Contact { cluster, owner: Owner::default(), wall_us, last_index })
    }

    async fn log(&self, cluster: ClusterId, from: u64) -> Result<LogPart> {
        if self.connect().await?.cluster != cluster {
            return Err(Error::Cluster("the node belongs to another cluster".to_owned()));
        }
        let read = timeout(SETTLE_TIME, read_log(&self.host()?.group, from)).await;
        Ok(read.map_err(|_| node_is_down())??)
    }

    async fn begin_snapshot(&self) -> Result<Box<dyn SourceSnapshot>> {
        let host = self.host()?;
        let opened = timeout(Duration::from_secs(1), async {
            host.group.state().build_export_snapshot().await.ok()??.open().await.ok()
        });
        let reader = opened.await.ok().flatten().ok_or_else(node_is_down)?;
        Ok(Box::new(HostSnapshot { snapshot: Snapshot(reader), host: Rc::downgrade(&host) }))
    }
}

/// A snapshot that cannot be read any more once its node is gone.
struct HostSnapshot {
    snapshot: Snapshot,
    host: Weak<Host>,
}

#[async_trait(?Send)]
impl SourceSnapshot for HostSnapshot {
    fn index(&self) -> u64 {
        self.snapshot.index()
    }

    async fn chunks(&self) -> Result<u64> {
        self.host.upgrade().ok_or_else(node_is_down)?;
        self.snapshot.chunks().await
    }

    async fn chunk(&self, number: u64) -> Result<Bytes> {
        // Fails if the node is gone.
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
    /// The oldest state and a random one. After possible damage ([`World::red_is_justified`]), this too means all.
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
    /// The states that will be promised at the next check that finds settled copiers and green signals.
    ///
    /// This is `None` at the start, and after the node's data was replaced. No states are recorded then, until such a
    /// check has shown that the copiers follow the new data.
    pending: Option<Vec<State>>,
    /// The state hashes during the last two seconds of [`World::settle`]. The archive's newest state must be among
    /// them. They can differ, because the leader also appends entries without a command.
    recent_hashes: Vec<[u8; 32]>,
    /// True if the signals may be red: the archive was damaged, or the node may have purged entries before a copier
    /// read them.
    red_is_justified: bool,
    /// True if promised states may be gone although the signals are green. This is set by [`World::repair`], and by a
    /// red signal after which the copiers cannot know what is lost (see [`World::check_red`]).
    operator_was_warned: bool,
}

impl World {
    /// Every second seed has an encrypted archive, and every third one a short log.
    fn new(seed: u64) -> Self {
        // The clock starts in the year 2024.
        let mut backup = Backup::at(480_000 * HOUR_US);
        backup.policy.keep = Some(KEEP);
        backup.store.latency.set(Duration::from_millis(20));
        if seed % 2 == 1 {
            let (recipient, keys) = key_pair();
            backup.policy.recipients = vec![recipient];
            backup.keys = keys;
        }
        Self {
            random: ChaCha8Rng::seed_from_u64(seed),
            backup: Rc::new(backup),
            address: Rc::default(),
            processes: Rc::default(),
            has_short_log: seed % 3 == 2,
            disk_copy: None,
            promised: Vec::new(),
            pending: None,
            recent_hashes: Vec::new(),
            red_is_justified: false,
            operator_was_warned: false,
        }
    }

    /// Draws a number below `limit`.
    fn below(&mut self, limit: u64) -> u64 {
        self.random.next_u64() % limit
    }

    /// Draws a position in a list of this length. Returns 0 for an empty list.
    fn draw_position(&mut self, length: usize) -> usize {
        self.below(length.max(1) as u64) as usize
    }

    fn host(&self) -> Rc<Host> {
        self.address.host().unwrap()
    }

    fn state(&self) -> State {
        let meta = query::meta(&*self.host().group.state().view()).unwrap();
        State { time_us: meta.time_us, hash: meta.hash }
    }

    /// Waits until the copiers are settled, and fills [`World::recent_hashes`].
    async fn settle(&mut self) {
        sleep(SETTLE_TIME - Duration::from_secs(2)).await;
        self.recent_hashes.clear();
        for _ in 0..20 {
            sleep(Duration::from_millis(100)).await;
            self.recent_hashes.push(self.state().hash);
        }
    }

    /// Returns the status of each running copier.
    fn statuses(&self) -> Vec<CopyStatus> {
        let processes = self.processes.borrow();
        processes.iter().flatten().map(|process| process.status.borrow().clone()).collect()
    }

    /// Starts the copier [`SERVICE`] or [`SECOND`], or kills it if it runs.
    fn toggle(&mut self, number: usize) {
        let is_running = self.processes.borrow()[number].is_some();
        let process = if is_running { None } else { Some(self.new_copier(number)) };
        self.processes.borrow_mut()[number] = process;
    }

    fn new_copier(&self, number: usize) -> Process {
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
        Process { status, run }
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
        let position = self.draw_position(self.promised.len());
        let time_us = self.promised.get(position)?.time_us;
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
        let node_id = 1;
        new_cluster::restore(Arc::new(disk.clone()), &driver, node_id, Chunks(chunks))
            .await
            .unwrap();
        Some(disk.copy())
    }

    /// Picks the object that a step will delete or damage, and records that a red signal is justified.
    fn pick_victim(&mut self) -> Option<String> {
        let paths = self.backup.store.paths("");
        let path = paths.get(self.draw_position(paths.len()))?;
        self.red_is_justified = true;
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
            Step::RestartNode => {
                let disk = self.kill_node().await;
                self.start_node(disk).await;
            }
            Step::CopyDisk => {
                let disk = self.kill_node().await;
                self.disk_copy = Some(disk.copy());
                self.start_node(disk).await;
            }
            Step::PutDiskBack => self.put_disk_back().await,
            Step::Restore => self.restore().await,
            Step::EmptyCluster => self.run_empty_cluster().await,
            Step::DeleteObject => {
                let Some(path) = self.pick_victim() else { return };
                self.backup.store.objects.borrow_mut().remove(&path);
            }
            Step::DamageObject => self.damage_object(),
            Step::EmptyArchive => {
                self.backup.store.objects.borrow_mut().clear();
                self.red_is_justified = true;
            }
        }
    }

    /// Carries out [`Step::Restore`], if a promised state can be restored.
    async fn restore(&mut self) {
        let Some(disk) = Box::pin(self.restored_disk()).await else { return };
        self.kill_node().await;
        self.start_node(disk).await;
        self.pending = None;
        // The copy of the disk belongs to the old cluster.
        self.disk_copy = None;
    }

    fn damage_object(&mut self) {
        let Some(path) = self.pick_victim() else { return };
        let mut bytes = self.backup.store.objects.borrow()[&path].to_vec();
        let position = self.draw_position(bytes.len());
        if let Some(byte) = bytes.get_mut(position) {
            *byte ^= 4;
        }
        self.backup.store.objects.borrow_mut().insert(path, bytes.into());
    }

    /// Carries out [`Step::PutDiskBack`], if there is a copy of the disk.
    async fn put_disk_back(&mut self) {
        let Some(disk) = self.disk_copy.as_ref().map(MemoryDisk::copy) else { return };
        let old_last_entry = self.host().last_entry();
        self.kill_node().await;
        // In half of the cases, pause the copiers until the new log is longer than the old one was. Then the length of
        // the log does not tell them that it has changed. A copier is paused by taking it out of the polled list.
        let paused = if self.below(2) == 0 { Some(self.processes.take()) } else { None };
        self.start_node(disk).await;
        self.pending = None;
        if let Some(paused) = paused {
            let missing_entries = (old_last_entry + 1).saturating_sub(self.host().last_entry());
            self.send_commands(missing_entries).await;
            self.processes.replace(paused);
        }
    }

    /// Replaces the cluster with an empty one for a while, and checks that no copier copies it.
    async fn run_empty_cluster(&mut self) {
        // With a damaged archive, a copier may not know which data to expect.
        if self.red_is_justified {
            return;
        }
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

    /// Returns those of `states` that cannot be restored, with their errors.
    ///
    /// A state may also restore to wrong data. That counts as a loss if the operator was warned, and otherwise panics.
    async fn unrestorable(&self, states: &[State]) -> Vec<(State, Error)> {
        let mut lost = Vec::new();
        for state in states {
            match Box::pin(self.backup.restore(Point::Time(state.time_us..=state.time_us))).await {
                Ok(hash) if hash == state.hash => {}
                // Wrong data has no error of its own. `node_is_down` is only a placeholder, which is never printed.
                Ok(_) if self.operator_was_warned => lost.push((*state, node_is_down())),
                Ok(_) => panic!("{state:?} restores to other data"),
                Err(error) => lost.push((*state, error)),
            }
        }
        lost
    }

    /// Checks the two rules of this file. `is_settled` says that the copiers have had the time to notice everything.
    async fn check(&mut self, is_settled: bool, restores: Restores) {
        // Forget the states that the retention may have deleted, with a margin of six minutes.
        let oldest_us = self.backup.driver.wall_us() - KEEP.as_micros() as u64 + HOUR_US / 10;
        self.promised.retain(|state| state.time_us >= oldest_us);

        // Read the signals.
        let statuses = self.statuses();
        let verified = self.backup.verify(FROM_EACH_SNAPSHOT).await;
        let has_gaps = statuses.iter().any(|status| !status.losses.is_empty());
        let is_green = verified.is_ok() && !has_gaps;
        println!(
            "    verify: {:?}, gaps: {has_gaps}",
            verified.as_ref().map(|verified| verified.last)
        );

        if !is_green {
            self.check_red(&verified, &statuses, is_settled);
            return;
        }

        let has_settled_copiers = is_settled && !statuses.is_empty();
        if !has_settled_copiers {
            // The archive may lack the pending states, so check only the earlier promises.
            self.check_promised_states(restores).await;
            return;
        }

        self.check_copiers_are_up_to_date(&statuses).await;
        self.promise_pending_states(oldest_us);
        self.check_promised_states(restores).await;
        // Earlier damage does not excuse a later red signal.
        self.red_is_justified = false;
        self.operator_was_warned = false;
    }

    /// Promises the pending states from `oldest_us` on, and begins to record the next ones.
    fn promise_pending_states(&mut self, oldest_us: u64) {
        let pending = self.pending.take().unwrap_or_default();
        self.promised.extend(pending.into_iter().filter(|state| state.time_us >= oldest_us));
        self.pending = Some(Vec::new());
    }

    /// Checks that a red signal has a cause, and that a loss which `verify` finds shows in the metrics too.
    fn check_red(
        &mut self,
        verified: &Result<Verified>,
        statuses: &[CopyStatus],
        is_settled: bool,
    ) {
        // With a short log, a red signal needs no damage: the node may have purged entries that no copier had read.
        // `Ok` means here that `verify` has passed, and only a copier shows a loss.
        let may_be_purged = self.has_short_log
            && matches!(verified, Ok(_) | Err(Error::Lost(_) | Error::Damaged { .. }));
        assert!(
            self.red_is_justified || may_be_purged,
            "red without a cause: {verified:?} {statuses:?}"
        );
        self.red_is_justified = true;

        // The object `record` says what the archive should have. If it is missing or damaged, a copier cannot tell what
        // is lost, and the signals may turn green again although promised states are gone. That is acceptable, because
        // the operator has seen this red signal.
        let has_record = self.backup.store.objects.borrow().contains_key("record");
        let is_about_record = |error: &Error| error.to_string().starts_with("record");
        if !has_record || verified.as_ref().is_err_and(is_about_record) {
            self.operator_was_warned = true;
        }

        let verify_found_loss = matches!(verified, Err(Error::Lost(_)));
        if is_settled && verify_found_loss && !self.operator_was_warned {
            assert!(
                statuses.iter().all(|status| !status.losses.is_empty()),
                "the metrics hide a loss"
            );
        }
    }

    /// Checks that each copier has copied recently, and that the archive's newest state is that of the cluster.
    async fn check_copiers_are_up_to_date(&mut self, statuses: &[CopyStatus]) {
        for status in statuses {
            let age = status.newest.map(|newest| newest.age(&self.backup.driver));
            assert!(age.is_some_and(|age| age < SETTLE_TIME), "does not copy: {status:?}");
        }
        let newest = Box::pin(self.backup.restore(Point::Newest)).await.unwrap();
        self.recent_hashes.push(self.state().hash);
        assert!(self.recent_hashes.contains(&newest), "the newest state is not the cluster's");
    }

    /// Checks that the promised states restore. If the operator was warned, those that do not are no longer promised.
    async fn check_promised_states(&mut self, restores: Restores) {
        let mut states = self.promised.clone();
        if restores == Restores::Sample && !self.red_is_justified && !states.is_empty() {
            states = vec![states[0], states[self.draw_position(states.len())]];
        }
        let lost = self.unrestorable(&states).await;
        assert!(lost.is_empty() || self.operator_was_warned, "green, but lost: {lost:?}");
        self.promised.retain(|state| lost.iter().all(|(other, _)| other.hash != state.hash));
    }

    /// Acts as an operator who follows the manual: deletes damaged objects and accepts losses, until the signals are
    /// green.
    async fn repair(&mut self) {
        if self.processes.borrow()[SERVICE].is_none() {
            self.toggle(SERVICE);
        }
        for _ in 0..20 {
            self.settle().await;
            match self.backup.verify(FROM_EACH_SNAPSHOT).await {
                Ok(_) if self.statuses().iter().all(|status| status.losses.is_empty()) => return,
                Err(Error::Damaged { object, .. }) => self.delete_damaged(&object),
                // Any other error of `verify`, or a loss that a copier shows.
                _ => self.backup.reader().await.accept_losses().await.unwrap(),
            }
            self.operator_was_warned = true;
        }
        let verified = self.backup.verify(FROM_EACH_SNAPSHOT).await;
        panic!("stays red: {:?} {:?}", verified, self.statuses());
    }

    /// Deletes a damaged object. A snapshot is deleted with all its parts, whose names differ only after the last `-`.
    fn delete_damaged(&self, object: &str) {
        println!("    deleting {object}");
        let prefix = match object.rsplit_once('-') {
            Some((snapshot, _)) if object.contains("/snapshots/") => snapshot,
            _ => object,
        };
        self.backup.store.objects.borrow_mut().retain(|path, _| !path.starts_with(prefix));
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
        // Copy the disk at once, so that even an early `Step::PutDiskBack` has a copy to put back.
        self.take(Step::CopyDisk).await;
        self.toggle(SERVICE);
        self.settle().await;
        let is_settled = true;
        self.check(is_settled, Restores::Sample).await;

        for number in 1..=steps {
            // Damage excuses any red signal, and so could hide a bug. Therefore it comes only in the second half.
            let allowed = if number > steps / 2 { &STEPS } else { &STEPS[..HARMLESS_STEPS] };
            let step = self.draw_step(allowed);
            // After one step in three, the check comes without waiting for the copiers to settle.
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
            // The operator repairs at the end, and after one step in three while the signals may be red.
            if number == steps || (self.red_is_justified && self.below(3) == 0) {
                self.repair().await;
                // `repair` ends with settled copiers.
                Box::pin(self.check(true, Restores::All)).await;
            }
        }
        self.kill_node().await;
    }
}

async fn run_history(seed: u64, steps: usize) {
    println!("QUORATE_SEED={seed}");
    let world = World::new(seed);
    let processes = Rc::clone(&world.processes);
    let mut history = Box::pin(world.run(steps));
    // The copiers are not `Send`, so they are polled here instead of being spawned. They run whenever the history waits.
    poll_fn(|context| {
        let ended = history.as_mut().poll(context);
        for process in processes.borrow_mut().iter_mut().flatten() {
            // A copier never ends by itself.
            assert!(process.run.as_mut().poll(context).is_pending());
        }
        ended
    })
    .await;
}

/// Runs `count` histories, from the seed `first` on.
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

#[tokio::test(start_paused = true)]
async fn rewritten_record_promises_the_end_of_an_older_timeline() {
    let mut world = World::new(0);
    let backup = Rc::clone(&world.backup);
    world.start_node(MemoryDisk::new()).await;
    Box::pin(world.take(Step::CopyDisk)).await;
    for _ in 0..2 {
        world.send_commands(3).await;
        backup.copy(&*world.address, 3).await;
    }
    let last_segment = backup.store.paths("/log/").pop().unwrap();
    backup.store.objects.borrow_mut().remove("record");
    Box::pin(world.take(Step::PutDiskBack)).await;
    backup.copy(&*world.address, 3).await;
    backup.verify(FROM_EACH_SNAPSHOT).await.unwrap();

    backup.store.objects.borrow_mut().remove(&last_segment).unwrap();
    let verified = backup.verify(FROM_EACH_SNAPSHOT).await;
    assert!(matches!(verified, Err(Error::Lost(_))), "{verified:?}");
    world.kill_node().await;
}

#[tokio::test(start_paused = true)]
async fn time_that_the_backup_has_missed_does_not_select_a_restored_state() {
    let mut world = World::new(0);
    let backup = Rc::clone(&world.backup);
    let copy_seconds = SETTLE_TIME.as_secs();
    world.start_node(MemoryDisk::new()).await;
    world.send_commands(1).await;
    backup.copy(&*world.address, copy_seconds).await;
    world.send_commands(1).await;
    // `Step::Restore` picks one of the promised states, so it will go back to this one.
    world.promised = vec![world.state()];
    world.send_commands(2).await;
    backup.copy(&*world.address, copy_seconds).await;

    // Two minutes pass without a copier, so the archive does not know the state at `missed_us`. Then the cluster is
    // restored to the promised state, which begins a second timeline.
    sleep(Duration::from_secs(60)).await;
    let missed_us = backup.driver.wall_us();
    sleep(Duration::from_secs(60)).await;
    Box::pin(world.take(Step::Restore)).await;
    backup.copy(&*world.address, copy_seconds).await;
    assert_eq!(backup.reader().await.timelines().len(), 2);
    world.send_commands(1).await;
    backup.copy(&*world.address, copy_seconds).await;

    // The first timeline ends before `missed_us`. The second starts with an older state, but did not exist yet.
    let found = Box::pin(backup.restore(Point::Time(missed_us..=missed_us))).await;
    assert!(matches!(found, Err(Error::Incomplete(_))), "{found:?}");
    world.kill_node().await;
}

/// The copier of the old cluster still runs while that of the restored cluster uploads its first snapshot.
#[tokio::test(start_paused = true)]
async fn copier_of_the_old_cluster_deletes_only_an_abandoned_first_upload() {
    let mut world = World::new(0);
    let backup = Rc::clone(&world.backup);
    let copy_seconds = SETTLE_TIME.as_secs();
    world.start_node(MemoryDisk::new()).await;
    // The old timeline becomes older than the retention. `restored_disk` then restores the one promised state.
    for _ in 0..4 {
        Box::pin(world.take(Step::IdleDay)).await;
        world.send_commands(1).await;
        world.promised = vec![world.state()];
        world.send_commands(1).await;
        backup.copy(&*world.address, copy_seconds).await;
    }
    let disk = Box::pin(world.restored_disk()).await.unwrap();
    let old_cluster = Address(RefCell::new(Some(world.host())));
    world.start_node(disk).await;
    let new_cluster = world.address.connect().await.unwrap().cluster.to_string();

    // Kill the new cluster's copier at each moment before its snapshot is complete.
    let archive_before = backup.store.objects.borrow().clone();
    let mut interrupted_uploads = 0;
    for moments in 0..20 {
        backup.store.objects.replace(archive_before.clone());
        backup.store.moments_left.set(Some(moments));
        backup.copy(&*world.address, copy_seconds).await;
        backup.store.moments_left.set(None);
        let uploaded = backup.store.paths(&new_cluster);
        if uploaded.is_empty() || uploaded.iter().any(|path| path.contains("complete")) {
            continue;
        }
        interrupted_uploads += 1;

        backup.copy(&old_cluster, copy_seconds).await;
        assert_eq!(backup.store.paths(&new_cluster), uploaded, "after {moments} moments");
        // A timeline without a snapshot must not make a time of the old timeline ambiguous.
        assert!(world.unrestorable(&world.promised).await.is_empty(), "after {moments} moments");
    }
    assert!(interrupted_uploads > 1);

    // An upload is kept for as long as it adds parts, and deleted once it has stood still for twelve reviews.
    backup.store.objects.replace(archive_before);
    let review_interval = backup.policy.review_interval;
    let upload_slowly = async {
        for part in 0..3 {
            let path = format!("{new_cluster}/snapshots/{:020}-1-{part:06}", 20);
            backup.store.objects.borrow_mut().insert(path, Bytes::new());
            sleep(8 * review_interval).await;
        }
        assert_eq!(backup.store.paths(&new_cluster).len(), 3);
    };
    join(backup.copy(&old_cluster, 40 * review_interval.as_secs()), upload_slowly).await;
    assert_eq!(backup.store.paths(&new_cluster).len(), 0);

    old_cluster.host().unwrap().driver.switch_off().await;
    world.kill_node().await;
}
