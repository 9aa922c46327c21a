//! The fixture of the backup tests: an archive in memory, and a copier that reads from nodes in memory.
//!
//! [`MemoryStore`] stands in for a directory or S3, and can fail or be slow. [`Backup`] holds such a store together with
//! the copier's settings, and has a method for each thing that an operator does with an archive.
//!
//! The *copier* is the process of `quorate backup run`. It writes snapshots, and *segments* with log entries.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::pending;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use age::secrecy::ExposeSecret as _;
use async_trait::async_trait;
use bytes::Bytes;
use quorate_backup::{
    AcceptedCluster, Archive, ClusterId, Contact, Copier, CopyStatus, Error, Host, Keys, Owner,
    Point, Policy, Reader, Recipient, Replay, Result, Scope, Source, SourceSnapshot, Span, Store,
    Verified, verify,
};
use quorate_engine::Engine;
use quorate_node::admin::read_log;
use quorate_runtime::drive::Driver;
use quorate_storage::disk::Disk;
use quorate_storage::memory_disk::MemoryDisk;
use quorate_storage::segment::{LogPart, Segment};
use quorate_storage::state::SnapshotReader;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::memory::Cluster;

/// An object store in memory, with faults that a test can set.
#[derive(Debug, Default)]
pub(super) struct MemoryStore {
    pub(super) objects: RefCell<BTreeMap<String, Bytes>>,
    /// Simulates a kill. Each write or deletion has two *moments*: one before it takes effect, and one after. This many
    /// moments pass, and then the store hangs. With 1, for example, the first write is stored but never returns.
    pub(super) moments_left: Cell<Option<u32>>,
    /// While this is set, each request fails.
    pub(super) is_unreachable: Cell<bool>,
    /// Time before and after each change, and before each read.
    pub(super) latency: Cell<Duration>,
    /// The number of requests that read or list, as S3 would count them.
    pub(super) requests: Cell<usize>,
}

impl MemoryStore {
    /// Runs a write or a deletion between its two moments.
    async fn change(&self, change: impl FnOnce(&mut BTreeMap<String, Bytes>)) -> io::Result<()> {
        self.check_reachable()?;
        self.pass_moment().await;
        change(&mut self.objects.borrow_mut());
        self.pass_moment().await;
        Ok(())
    }

    async fn wait_for_latency(&self) {
        if !self.latency.get().is_zero() {
            sleep(self.latency.get()).await;
        }
    }

    /// Counts one moment, or waits forever if none is left.
    async fn pass_moment(&self) {
        self.wait_for_latency().await;
        match self.moments_left.get() {
            Some(0) => pending().await,
            Some(left) => self.moments_left.set(Some(left - 1)),
            None => {}
        }
    }

    fn check_reachable(&self) -> io::Result<()> {
        if self.is_unreachable.get() { Err(io::ErrorKind::TimedOut.into()) } else { Ok(()) }
    }

    /// Returns the paths that contain the string `part`, in ascending order.
    pub(super) fn paths(&self, part: &str) -> Vec<String> {
        self.objects.borrow().keys().filter(|path| path.contains(part)).cloned().collect()
    }
}

#[async_trait(?Send)]
impl Store for MemoryStore {
    async fn put(&self, path: &str, bytes: Bytes) -> io::Result<()> {
        self.change(|objects| drop(objects.insert(path.to_owned(), bytes))).await
    }

    async fn get(&self, path: &str) -> io::Result<Option<Bytes>> {
        self.wait_for_latency().await;
        self.requests.update(|requests| requests + 1);
        self.check_reachable()?;
        Ok(self.objects.borrow().get(path).cloned())
    }

    async fn delete(&self, path: &str) -> io::Result<()> {
        self.change(|objects| drop(objects.remove(path))).await
    }

    async fn list(&self, visit: &mut dyn for<'p> FnMut(&'p str, u64)) -> io::Result<()> {
        self.wait_for_latency().await;
        self.check_reachable()?;
        // S3 lists 1000 objects per request.
        self.requests.update(|requests| requests + 1 + self.objects.borrow().len() / 1000);
        self.objects.borrow().iter().for_each(|(path, bytes)| visit(path, bytes.len() as u64));
        Ok(())
    }
}

/// The copier reads directly from the nodes, without an admin API.
#[async_trait(?Send)]
impl Source for Cluster {
    /// Describes the cluster, which always has the name `prod` and a made-up key. The end of its log counts as known
    /// only while a leader serves.
    async fn connect(&self) -> Result<Contact> {
        let cluster = ClusterId(self.hosts.values().next().unwrap().group.log().identity().cluster);
        let longest_log = self.hosts.values().map(|host| host.last_entry()).max();
        let has_leader = self.hosts.values().any(|host| host.is_serving());
        let last_index = if has_leader { longest_log } else { None };
        let owner = Owner { name: "prod".to_owned(), key: Some("key of prod".to_owned()) };
        let wall_us = self.hosts.values().map(|host| host.driver.wall_us()).min();
        Ok(Contact { cluster, owner, wall_us, last_index })
    }

    /// Returns the entries of the first node that has them. Otherwise says whether any node has purged them.
    async fn log(&self, _: ClusterId, from: u64) -> Result<LogPart> {
        let mut answer = LogPart::NotApplied;
        for host in self.hosts.values() {
            match read_log(&host.group, from).await? {
                LogPart::NotApplied => {}
                LogPart::Purged => answer = LogPart::Purged,
                part @ (LogPart::Entries(_) | LogPart::End) => return Ok(part),
            }
        }
        Ok(answer)
    }

    async fn begin_snapshot(&self) -> Result<Box<dyn SourceSnapshot>> {
        let states = self.hosts.values().map(|host| host.group.state());
        let state = states.max_by_key(|state| state.applied()).unwrap();
        let snapshot = state.build_export_snapshot().await?.unwrap();
        Ok(Box::new(Snapshot(snapshot.open().await.unwrap())))
    }
}

/// A snapshot of a node, as the copier reads it.
pub(super) struct Snapshot(pub(super) SnapshotReader);

#[async_trait(?Send)]
impl SourceSnapshot for Snapshot {
    fn index(&self) -> u64 {
        self.0.snapshot().position().index
    }

    async fn chunks(&self) -> Result<u64> {
        Ok(self.0.chunks())
    }

    async fn chunk(&self, number: u64) -> Result<Bytes> {
        Ok(self.0.chunk(number).await.unwrap().unwrap())
    }

    async fn end(&self) {
        self.0.snapshot().give_up();
    }
}

/// An archive, and everything that is needed to write and read it.
pub(super) struct Backup {
    pub(super) store: MemoryStore,
    /// The options of the next copier.
    pub(super) policy: Policy,
    /// The status of the last copier, from which its metrics come.
    pub(super) status: watch::Sender<CopyStatus>,
    /// The backup's own clock and random numbers.
    pub(super) driver: Driver,
    /// The private keys with which the archive is read.
    pub(super) keys: Keys,
    engine: Engine,
}

/// Returns a public key and its private key.
#[expect(deprecated, reason = "`age-keygen` generates these keys by default")]
pub(super) fn key_pair() -> (Recipient, Keys) {
    let key = age::x25519::Identity::generate();
    (Recipient::Classic(key.to_public()), Keys::parse(key.to_string().expose_secret()).unwrap())
}

impl Backup {
    /// Returns an empty archive. The clock of its copier agrees with that of the cluster.
    pub(super) fn new(cluster: &Cluster) -> Self {
        Self::at(cluster.hosts[&1].driver.wall_us())
    }

    /// Returns an empty archive whose copier starts at this wall-clock time.
    pub(super) fn at(wall_us: u64) -> Self {
        let policy = Policy {
            interval: Duration::from_secs(1),
            // In a review, the copier lists the archive again, and tidies it.
            review_interval: Duration::from_secs(6),
            keep: Some(Duration::from_secs(3600)),
            snapshots_max: usize::MAX,
            log_bytes_max: u64::MAX,
            recipients: Vec::new(),
            cluster: AcceptedCluster::Continuing,
        };
        Self {
            store: MemoryStore::default(),
            policy,
            status: watch::Sender::default(),
            // 99 is an arbitrary seed.
            driver: Driver::simulation(99, wall_us),
            keys: Keys::default(),
            engine: Engine::new(quorate_engine::Config::default()).unwrap(),
        }
    }

    /// Starts a copier, and kills it after this many seconds.
    pub(super) async fn copy(&self, source: &dyn Source, seconds: u64) {
        self.copy_with(self.policy.clone(), source, seconds).await;
    }

    pub(super) async fn copy_with(&self, policy: Policy, source: &dyn Source, seconds: u64) {
        let Self { store, status, driver, .. } = self;
        status.send_replace(CopyStatus::default());
        let copier = Copier { source, store, policy, driver, status };
        // A copier never ends by itself, so the timeout must expire.
        timeout(Duration::from_secs(seconds), Box::pin(copier.run())).await.unwrap_err();
    }

    pub(super) async fn reader(&self) -> Reader<'_> {
        // The empty string selects all timelines of the archive.
        Reader::open(&self.store, self.keys.clone(), "").await.unwrap()
    }

    /// Returns the newest range of entries that can be restored.
    pub(super) async fn newest(&self) -> Span {
        self.reader().await.current().unwrap().newest().unwrap()
    }

    /// Verifies the archive by replaying it: from each snapshot if `is_all`, and otherwise from the newest one.
    pub(super) async fn verify(&self, is_all: bool) -> Result<Verified> {
        Box::pin(verify(&self.reader().await, self, Scope { is_all, replays: true })).await
    }

    /// Extracts a state, and returns its hash.
    pub(super) async fn restore(&self, point: Point) -> Result<[u8; 32]> {
        let reader = self.reader().await;
        let (archive, index): (Archive<'_>, _) = reader.find(&point).await?;
        let export = Box::pin(Replay::up_to(&archive, self, index)).await?.export().await?;
        // The replay must have reproduced a hash that a node has reported.
        assert!(export.is_hash_checked);
        Ok(export.hash)
    }

    /// Like [`Self::restore`], for the state after an entry.
    pub(super) async fn extract(&self, index: u64) -> Result<[u8; 32], Error> {
        Box::pin(self.restore(Point::Entry(index))).await
    }

    /// Reads the entries of the segment at `path` from the leader's log. Encoded, the result is an object of archive
    /// format 1, which has neither compression nor encryption.
    pub(super) async fn plain_segment(cluster: &Cluster, path: &str) -> Segment {
        // The name of a segment starts with its first and its last index.
        let name = path.rsplit('/').next().unwrap();
        let mut numbers = name.split('-').map(|number| number.parse::<u64>().unwrap());
        let first = numbers.next().unwrap();
        let last = numbers.next().unwrap();
        let group = &cluster.hosts[&cluster.leader().await].group;
        let LogPart::Entries(mut segment) = read_log(group, first).await.unwrap() else {
            panic!("the leader lacks {path}")
        };
        segment.entries.retain(|committed| committed.entry.position.index <= last);
        Segment { hash: group.apply_status().hash_at(last), ..segment }
    }

    /// Checks that the extracted state has the hash that the nodes had at `index`.
    pub(super) async fn check(&self, cluster: &Cluster, index: u64) {
        let mut statuses = cluster.hosts.values().map(|host| host.group.apply_status());
        let expected = statuses.find_map(|status| {
            let hash = status.hash_at(index)?;
            let is_applied = *status.applied().borrow() >= index;
            if is_applied { Some(hash) } else { None }
        });
        assert_eq!(Some(self.extract(index).await.unwrap()), expected, "entry {index}");
    }
}

/// Gives a replay its clock, its engine and a temporary disk. This trait is unrelated to the struct `memory::Host`.
impl Host for Backup {
    fn driver(&self) -> &Driver {
        &self.driver
    }

    fn engine(&self) -> &Engine {
        &self.engine
    }

    fn new_disk(&self) -> io::Result<Arc<dyn Disk>> {
        Ok(Arc::new(MemoryDisk::new()))
    }
}
