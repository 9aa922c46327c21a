//! An archive in memory, and a copier that reads nodes in memory.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::pending;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use quorate_backup::{
    Archive, Catalog, ClusterId, Copier, CopyStatus, Error, Host, Policy, Replay, Result, Source,
    SourceSnapshot, Store,
};
use quorate_engine::Engine;
use quorate_node::admin::{LogPart, read_log};
use quorate_runtime::drive::Driver;
use quorate_storage::disk::Disk;
use quorate_storage::memory_disk::MemoryDisk;
use quorate_storage::state::SnapshotReader;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::memory::Cluster;

#[derive(Debug, Default)]
pub(super) struct MemoryStore {
    pub(super) objects: RefCell<BTreeMap<String, Bytes>>,
    /// Moments before and after a change that pass until the copier freezes, like a killed process.
    pub(super) moments_left: Cell<Option<u32>>,
    pub(super) is_unreachable: Cell<bool>,
}

impl MemoryStore {
    async fn change(&self, change: impl FnOnce(&mut BTreeMap<String, Bytes>)) -> io::Result<()> {
        self.reach()?;
        self.pass_moment().await;
        change(&mut self.objects.borrow_mut());
        self.pass_moment().await;
        Ok(())
    }

    async fn pass_moment(&self) {
        match self.moments_left.get() {
            Some(0) => pending().await,
            left => self.moments_left.set(left.map(|left| left - 1)),
        }
    }

    fn reach(&self) -> io::Result<()> {
        if self.is_unreachable.get() { Err(io::ErrorKind::TimedOut.into()) } else { Ok(()) }
    }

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
        self.reach().map(|()| self.objects.borrow().get(path).cloned())
    }

    async fn delete(&self, path: &str) -> io::Result<()> {
        self.change(|objects| drop(objects.remove(path))).await
    }

    async fn list(&self, visit: &mut dyn for<'p> FnMut(&'p str, u64)) -> io::Result<()> {
        self.reach()?;
        self.objects.borrow().iter().for_each(|(path, bytes)| visit(path, bytes.len() as u64));
        Ok(())
    }
}

#[async_trait(?Send)]
impl Source for Cluster {
    async fn connect(&self) -> Result<ClusterId> {
        Ok(ClusterId(self.hosts.values().next().unwrap().group.log().identity().cluster))
    }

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

struct Snapshot(SnapshotReader);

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

pub(super) struct Backup {
    pub(super) store: MemoryStore,
    pub(super) policy: Policy,
    pub(super) status: watch::Sender<CopyStatus>,
    pub(super) driver: Driver,
    engine: Engine,
}

impl Backup {
    /// Returns an empty archive. The clock of its copier agrees with that of the cluster.
    pub(super) fn new(cluster: &Cluster) -> Self {
        let policy = Policy {
            interval: Duration::from_secs(1),
            keep: Duration::from_secs(3600),
            snapshots_max: usize::MAX,
            log_bytes_max: u64::MAX,
        };
        let driver = Driver::simulation(99, cluster.hosts[&1].driver.wall_us());
        let engine = Engine::new(quorate_engine::Config::default()).unwrap();
        Self {
            store: MemoryStore::default(),
            policy,
            status: watch::Sender::default(),
            driver,
            engine,
        }
    }

    /// Starts a copier, and kills it after this many seconds.
    pub(super) async fn copy(&self, source: &Cluster, seconds: u64) {
        let Self { store, policy, status, driver, .. } = self;
        status.send_replace(CopyStatus::default());
        let copier = Copier { source, store, policy: *policy, driver, status };
        timeout(Duration::from_secs(seconds), Box::pin(copier.run())).await.unwrap_err();
    }

    pub(super) async fn archive(&self) -> Archive<'_> {
        let (cluster, catalog) = Catalog::list(&self.store).await.unwrap().pop_first().unwrap();
        Archive { store: &self.store, cluster, catalog }
    }

    /// Extracts the state at `index`, and returns its hash.
    pub(super) async fn extract(&self, index: u64) -> Result<[u8; 32], Error> {
        let archive = self.archive().await;
        let export = Replay::up_to(&archive, self, index).await?.export().await?;
        assert!(export.is_hash_checked);
        Ok(export.hash)
    }

    /// Checks that the extracted state has the hash that the nodes had at `index`.
    pub(super) async fn check(&self, cluster: &Cluster, index: u64) {
        let mut statuses = cluster.hosts.values().map(|host| host.group.apply_status());
        let expected =
            statuses.find_map(|it| it.hash_at(index).filter(|_| *it.applied().borrow() >= index));
        assert_eq!(Some(self.extract(index).await.unwrap()), expected, "entry {index}");
    }
}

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
