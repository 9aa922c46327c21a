//! Temporary state stores, in which the log entries of a backup are replayed, and the [`Host`] that provides their
//! disks.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::snapshot::SnapshotSource;
use quorate_core::state::StateView;
use quorate_engine::Engine;
use quorate_runtime::drive::Driver;
use quorate_storage::disk::Disk;
use quorate_storage::state::{Options, ReceiveError, SnapshotReader, StateStore};
use quorate_storage::{Identity, LogDurability, NoLog};

use crate::error::{Error, Result};
use crate::names::ClusterId;
use crate::replay::Stage;

/// The machine on which a replay runs.
pub trait Host {
    fn driver(&self) -> &Driver;

    fn engine(&self) -> &Engine;

    /// Returns an empty disk.
    fn new_disk(&self) -> io::Result<Arc<dyn Disk>>;

    /// Reports that `done` of `all` steps are complete. `all` is 0 if it is unknown.
    fn show_progress(&self, _stage: Stage, _done: u64, _all: u64) {}
}

impl std::fmt::Debug for dyn Host + '_ {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Host")
    }
}

/// A snapshot in a temporary store. Unlike the snapshot's file, the store can be read in any order.
#[derive(Debug)]
pub struct InstalledSnapshot(Scratch);

impl InstalledSnapshot {
    /// # Errors
    /// [`Error::Damaged`] if the snapshot is invalid.
    pub async fn new(host: &dyn Host, mut chunks: impl SnapshotSource) -> Result<Self> {
        let refused = |error| match error {
            ReceiveError::Fault(fault) => Error::Fault(fault),
            error => Error::damaged("the snapshot", error),
        };
        // A store without a cluster id accepts the snapshot of any cluster.
        let scratch = Scratch::new(host, ClusterId([0; 16]))?;
        let mut receiver = scratch.state.receive().await?;
        while let Some(chunk) = chunks.chunk(receiver.next_chunk()).map_err(Error::fault)? {
            receiver.accept(receiver.next_chunk(), chunk.into()).await.map_err(refused)?;
        }
        scratch.state.install(receiver.finish().await.map_err(refused)?).await?;
        Ok(Self(scratch))
    }

    pub fn state(&self) -> Arc<dyn StateView> {
        self.0.state.view()
    }
}

/// A state store without a log.
#[derive(Debug)]
pub(crate) struct Scratch {
    pub(crate) state: StateStore,
    /// Its files are deleted on drop.
    temporary_disk: Option<Arc<dyn Disk>>,
}

impl Scratch {
    /// Creates an empty store, whose files are deleted on drop.
    pub(crate) fn new(host: &dyn Host, cluster: ClusterId) -> Result<Self> {
        let disk = host.new_disk().map_err(Error::fault)?;
        let options = Options {
            flush_bytes: 24 << 20,
            unflushed_bytes_max: 64 << 20,
            cache_bytes: 64 << 20,
            // An exported snapshot is written to a file, the *spool*. Unlike on a node, it may use all free space.
            spool_free_bytes_min: 0,
            // A slow pipe may read the spool for a long time.
            spool_age_max: Duration::from_secs(7 * 24 * 3600),
            ..Options::default()
        };
        let log = Arc::new(NoLog);
        let mut scratch = Self::open(Arc::clone(&disk), host.driver(), log, cluster, options)?;
        scratch.temporary_disk = Some(disk);
        Ok(scratch)
    }

    /// Opens the store on `disk`, or creates it. Its files stay.
    pub(crate) fn open(
        disk: Arc<dyn Disk>,
        driver: &Driver,
        log: Arc<dyn LogDurability>,
        cluster: ClusterId,
        options: Options,
    ) -> Result<Self> {
        // This store belongs to no node, so only the cluster's id matters.
        let identity = Identity { cluster: cluster.0, node: 0, incarnation: [0; 16] };
        let state = StateStore::open(disk, driver.clone(), log, identity, options);
        Ok(Self { state: state.map_err(Error::fault)?, temporary_disk: None })
    }

    /// Writes a snapshot of the state to a file beside it.
    pub(crate) async fn export(&self) -> Result<SnapshotReader> {
        let snapshot = self.state.build_export_snapshot().await?;
        let snapshot = snapshot.ok_or_else(|| Error::fault("the state is empty"))?;
        snapshot.open().await.map_err(Error::fault)
    }

    /// Replaces the state with that of `other`.
    pub(crate) async fn copy_from(&self, other: &Self) -> Result<()> {
        let reader = other.export().await?;
        let mut receiver = self.state.receive().await?;
        while let Some(chunk) = reader.chunk(receiver.next_chunk()).await.map_err(Error::fault)? {
            receiver.accept(receiver.next_chunk(), chunk).await.map_err(Error::fault)?;
        }
        // Releases the exported snapshot, which is no longer needed.
        reader.snapshot().give_up();
        let received = receiver.finish().await.map_err(Error::fault)?;
        self.state.install(received).await?;
        Ok(())
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        // A failure is ignored, because the host that has provided the disk removes what is left.
        if let Some(disk) = &self.temporary_disk {
            let _ = clear(&**disk);
        }
    }
}

/// Deletes all files.
pub(crate) fn clear(disk: &dyn Disk) -> io::Result<()> {
    disk.list()?.iter().try_for_each(|name| disk.remove(name))
}
