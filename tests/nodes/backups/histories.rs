//! Runs backups through random histories. After each step, either every promised state restores to the right
//! data, or a signal is red. And no signal is red without a cause.
//!
//! The cluster has one node. `QUORATE_SEED` sets the first seed, and `QUORATE_SEEDS` their number.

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
const KEEP: Duration = Duration::from_secs(48 * 3600);
/// A copier has noticed everything after this time.
const SETTLE_TIME: Duration = Duration::from_secs(15);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Commands,
    IdleDay,
    /// Starts or kills the service, which has all options.
    ToggleService,
    /// Starts or kills a process without options.
    ToggleSecond,
    RestartNode,
    CopyDisk,
    PutDiskBack,
    Restore,
    EmptyCluster,
    DeleteObject,
    DamageObject,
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

/// The first of [`STEPS`] leave the archive alone.
const HARMLESS_STEPS: usize = 9;

/// The node at the address that the copiers know.
#[derive(Default)]
struct Address(RefCell<Option<Rc<Host>>>);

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
        Ok(Box::new(OnHost(Snapshot(reader), Rc::downgrade(&host))))
    }
}

/// A snapshot that ends with its node.
struct OnHost(Snapshot, Weak<Host>);

#[async_trait(?Send)]
impl SourceSnapshot for OnHost {
    fn index(&self) -> u64 {
        self.0.index()
    }

    async fn chunks(&self) -> Result<u64> {
        self.1.upgrade().ok_or_else(|| is_down(()))?;
        self.0.chunks().await
    }

    async fn chunk(&self, number: u64) -> Result<Bytes> {
        self.chunks().await?;
        self.0.chunk(number).await
    }

    async fn end(&self) {
        self.0.end().await;
    }
}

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

struct World {
    random: ChaCha8Rng,
    backup: Rc<Backup>,
    address: Rc<Address>,
    /// The service, and the second process.
    processes: Rc<RefCell<[Option<Process>; 2]>>,
    has_short_log: bool,
    disk_copy: Option<MemoryDisk>,
    /// These states must be restorable while the signals are green.
    promised: Vec<State>,
    /// The states since the metrics were last green. `None` if they never were in this history of the node.
    pending: Option<Vec<State>>,
    /// The hashes at the end of the last pause. The leader may append an entry of its own at any moment.
    recent: Vec<[u8; 32]>,
    /// Something has happened that justifies a red signal.
    has_cause: bool,
    /// Promised states may be gone for good, and a signal has said so.
    was_told: bool,
}

impl World {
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

    fn statuses(&self) -> Vec<CopyStatus> {
        self.processes.borrow().iter().flatten().map(|it| it.status.borrow().clone()).collect()
    }

    fn toggle(&mut self, number: usize) {
        let (backup, address) = (Rc::clone(&self.backup), Rc::clone(&self.address));
        let mut policy = backup.policy.clone();
        if number > 0 {
            policy = Policy { keep: None, recipients: Vec::new(), ..policy };
        }
        let (sender, status) = watch::channel(CopyStatus::default());
        let run = Box::pin(async move {
            let (source, store, driver) = (&*address, &backup.store, &backup.driver);
            Box::pin(Copier { source, store, policy, driver, status: &sender }.run()).await;
        });
        let process = &mut self.processes.borrow_mut()[number];
        *process = process.is_none().then_some(Process { status, run });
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

    async fn send_commands(&mut self, count: u64) {
        for _ in 0..count {
            sleep(Duration::from_millis(1 + self.below(600))).await;
            call_at(&self.host(), &[b'a' + self.below(3) as u8]).await;
            let state = self.state();
            self.pending.iter_mut().for_each(|pending| pending.push(state));
        }
    }

    /// Returns a disk with a new cluster that has a promised state, if this can be restored.
    async fn restored_disk(&mut self) -> Option<MemoryDisk> {
        let number = self.below(self.promised.len().max(1) as u64) as usize;
        let time_us = self.promised.get(number)?.time_us;
        let (backup, mut chunks) = (&*self.backup, Vec::new());
        let reader = backup.reader().await;
        let (archive, index) = reader.find(&Point::Time(time_us..=time_us)).await.ok()?;
        let export = Replay::up_to(&archive, backup, index).await.ok()?.export().await.ok()?;
        for number in 0..export.chunks() {
            chunks.push(export.chunk(number).await.unwrap());
        }
        let (disk, driver) = (MemoryDisk::new(), Driver::simulation(self.random.next_u64(), 0));
        new_cluster::restore(Arc::new(disk.clone()), &driver, 1, Chunks(chunks)).await.unwrap();
        Some(disk.copy())
    }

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
            Step::ToggleService => self.toggle(0),
            Step::ToggleSecond => self.toggle(1),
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
                // The new history may pass the old one before a copier looks.
                let paused = (self.below(2) == 0).then(|| self.processes.take());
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
                (self.pending, self.disk_copy) = (None, None);
            }
            // With a damaged archive, a copier may not know which data to expect.
            Step::EmptyCluster if !self.has_cause => {
                let disk = self.kill_node().await;
                self.start_node(MemoryDisk::new()).await;
                call_at(&self.host(), b"a").await;
                sleep(SETTLE_TIME).await;
                assert!(
                    self.statuses().iter().all(|it| it.newest.is_none()),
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
                bytes.get_mut(position).into_iter().for_each(|byte| *byte ^= 4);
                self.backup.store.objects.borrow_mut().insert(path, bytes.into());
            }
            Step::EmptyArchive => {
                self.backup.store.objects.borrow_mut().clear();
                self.has_cause = true;
            }
        }
    }

    /// Returns the promised states that do not restore to their data. Fails if one restores to other data.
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

    async fn check(&mut self, is_settled: bool, checks_all: bool) {
        let oldest_us = self.backup.driver.wall_us() - KEEP.as_micros() as u64 + HOUR_US / 10;
        self.promised.retain(|state| state.time_us >= oldest_us);
        let (statuses, verified) = (self.statuses(), self.backup.verify(true).await);
        let has_gaps = statuses.iter().any(|status| !status.losses.is_empty());
        let is_green = verified.is_ok() && !has_gaps;
        println!("    verify: {:?}, gaps: {has_gaps}", verified.as_ref().map(|it| it.last));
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
                assert!(statuses.iter().all(|it| !it.losses.is_empty()), "the metrics hide a loss");
            }
            return;
        }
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
        let mut states = self.promised.clone();
        if !checks_all && !self.has_cause && !states.is_empty() {
            states = vec![states[0], states[self.below(states.len() as u64) as usize]];
        }
        let lost = self.lost(&states).await;
        assert!(lost.is_empty() || self.was_told, "green, but lost: {lost:?}");
        self.promised.retain(|state| lost.iter().all(|(other, _)| other.hash != state.hash));
        if is_settled && !statuses.is_empty() {
            (self.has_cause, self.was_told) = (false, false);
        }
    }

    /// Does what the page of the error says, until the signals are green.
    async fn repair(&mut self) {
        if self.processes.borrow()[0].is_none() {
            self.toggle(0);
        }
        for _ in 0..20 {
            self.settle().await;
            match self.backup.verify(true).await {
                Ok(_) if self.statuses().iter().all(|it| it.losses.is_empty()) => return,
                Err(Error::Damaged { object, .. }) => {
                    println!("    deleting {object}");
                    let snapshot =
                        object.rsplit_once('-').filter(|_| object.contains("/snapshots/"));
                    let start = snapshot.map_or(&*object, |(upload, _)| upload);
                    self.backup
                        .store
                        .objects
                        .borrow_mut()
                        .retain(|path, _| !path.starts_with(start));
                }
                _ => self.backup.reader().await.accept_losses().await.unwrap(),
            }
            self.was_told = true;
        }
        panic!("stays red: {:?} {:?}", self.backup.verify(true).await, self.statuses());
    }

    async fn live(mut self, steps: usize) {
        self.start_node(MemoryDisk::new()).await;
        self.take(Step::CopyDisk).await;
        self.toggle(0);
        self.settle().await;
        self.check(true, false).await;
        for number in 1..=steps {
            // Damage excuses a red signal, and so would hide the faults of a history.
            let allowed = if number > steps / 2 { &STEPS } else { &STEPS[..HARMLESS_STEPS] };
            let mut rest = self.below(allowed.iter().map(|(_, weight)| weight).sum());
            let chosen =
                allowed.iter().find(|it| rest.checked_sub(it.1).map(|left| rest = left).is_none());
            let (step, is_settled) = (chosen.unwrap().0, self.below(3) > 0);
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
            Box::pin(self.check(is_settled, false)).await;
            if number == steps || (self.has_cause && self.below(3) == 0) {
                self.repair().await;
                Box::pin(self.check(true, true)).await;
            }
        }
        self.kill_node().await;
    }
}

async fn run_history(seed: u64, steps: usize) {
    println!("QUORATE_SEED={seed}");
    let mut backup = Backup::at(480_000 * HOUR_US);
    backup.policy.keep = Some(KEEP);
    backup.store.latency.set(Duration::from_millis(20));
    if seed % 2 == 1 {
        let (recipient, keys) = key_pair();
        (backup.policy.recipients, backup.keys) = (vec![recipient], keys);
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
    let mut life = Box::pin(world.live(steps));
    // The copiers run whenever the test waits.
    poll_fn(|context| {
        let ended = life.as_mut().poll(context);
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
        run_history(seed, 30).await;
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
