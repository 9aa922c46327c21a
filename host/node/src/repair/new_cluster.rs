//! Starts a new cluster with existing data: that of a stopped node (`quorate repair quorum`), or a
//! snapshot (`quorate snapshot restore`).
//!
//! The new cluster has another id, and one member. Nodes of the old cluster cannot talk to it, even
//! if they still run. Its first leader ends the old sessions before it serves clients.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use quorate_admin_api::rfc3339;
use quorate_core::access::AccessList;
use quorate_core::entry::{Entry, Operation};
use quorate_core::module::Manifest;
use quorate_core::records::MembershipPlan;
use quorate_core::snapshot::SnapshotSource;
use quorate_core::state::{Fault, StateView};
use quorate_core::{keys, query};
use quorate_raft::encoding::only_member;
use quorate_raft::membership::SavedMembership;
use quorate_raft::network::lost_entries;
use quorate_raft::types::{Member, NodeId};
use quorate_runtime::drive::Driver;
use quorate_runtime::metrics::Metrics;
use quorate_storage::disk::Disk;
use quorate_storage::log::{EntryKind, ExpectedIdentity, LogEntry, LogStore};
use quorate_storage::state::{self, ReceiveError, StateStore};
use quorate_storage::{Identity, LogPosition, marker_file, reserve};

use crate::context::NO_CLUSTER;
use crate::data_dir::{self, RESTORING_FILE};
use crate::settings::Tuning;
use crate::start::error::StartError;

/// A stopped node of a cluster that has lost the majority of its nodes.
#[derive(Debug)]
pub struct Survivor {
    pub node: NodeId,
    pub cluster: [u8; 16],
    /// Voters of the cluster, as of the last flush.
    pub voters: BTreeSet<NodeId>,
    /// The last entry of the log.
    pub last: LogPosition,
    /// Index of the last entry that this node knows to be committed.
    pub committed: u64,
    pub sessions: u64,
    missing_plan: Option<MembershipPlan>,
    disk: Arc<dyn Disk>,
    driver: Driver,
}

/// A snapshot that was restored.
#[derive(Debug)]
pub struct RestoredSnapshot {
    /// The cluster that wrote the snapshot.
    pub cluster: [u8; 16],
    /// Index of the last entry that the snapshot contains.
    pub index: u64,
    /// Time of that entry, in RFC 3339.
    pub time: String,
    pub sessions: u64,
    pub module: Option<Manifest>,
    /// The list of clients in the snapshot.
    pub access: AccessList,
    /// False if the new cluster begins without this list.
    pub keeps_access: bool,
}

/// The reason why a new cluster cannot begin with this data.
#[derive(Debug, thiserror::Error)]
pub enum ForkError {
    #[error("the data directory is not empty")]
    NotEmpty,
    #[error("node {node} is the only voter of its cluster, and needs no other node")]
    OnlyVoter { node: NodeId },
    #[error("no running cluster has written this data")]
    NoCluster,
    #[error(transparent)]
    Files(#[from] StartError),
    #[error(transparent)]
    Snapshot(#[from] ReceiveError),
    #[error(transparent)]
    Fault(#[from] Fault),
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl Survivor {
    /// Reads the files of a stopped node.
    ///
    /// # Errors
    /// See [`ForkError`].
    pub async fn inspect(disk: Arc<dyn Disk>, driver: Driver) -> Result<Self, ForkError> {
        data_dir::check_markers(&*disk)?;
        let (log, state) = open(&driver, &disk, &ExpectedIdentity::Existing).await?;
        let survivor = Self::read(&log, &state, disk, driver);
        close(log, state).await;
        survivor
    }

    fn read(
        log: &LogStore,
        state: &StateStore,
        disk: Arc<dyn Disk>,
        driver: Driver,
    ) -> Result<Self, ForkError> {
        let view = state.view();
        let Identity { node, cluster, .. } = log.identity();
        let membership = SavedMembership::of_state(state)?;
        let missing_plan = missing_plan(&*view, cluster, &membership)?;
        let voters = membership.voters.all();
        if voters == BTreeSet::from([node]) {
            return Err(ForkError::OnlyVoter { node });
        }
        Ok(Self {
            node,
            cluster,
            voters,
            last: log.bounds().last.ok_or(ForkError::NoCluster)?,
            committed: log.committed().max(state.applied()).map_or(0, |position| position.index),
            sessions: query::meta(&*view)?.sessions,
            missing_plan,
            disk,
            driver,
        })
    }

    /// Makes the node the only member of a new cluster, and returns when this is durable. If it is
    /// interrupted, the node belongs to the new cluster or to the old one.
    ///
    /// # Errors
    /// If the disk fails.
    pub async fn begin_cluster(self) -> Result<(), ForkError> {
        let (log, state) = open(&self.driver, &self.disk, &ExpectedIdentity::Existing).await?;
        // Until the log is written, the state must fit both clusters.
        state.adopt_cluster(NO_CLUSTER);
        state.flush_memtable().await?;
        begin_log(&self.driver, &log, self.last, self.missing_plan).await?;
        state.adopt_cluster(log.identity().cluster);
        state.flush_memtable().await?;
        close(log, state).await;
        // The new cluster has the entries that the old one may have lost.
        Ok(self.disk.remove(lost_entries::MARKER_FILE)?)
    }
}

/// Marks an empty data directory, so that no node starts there until [`restore`] has succeeded. Removes the
/// files of an earlier attempt.
///
/// # Errors
/// [`ForkError::NotEmpty`], or any I/O error.
pub async fn begin_restore(disk: &Arc<dyn Disk>, driver: &Driver) -> Result<(), ForkError> {
    // A node that only waited for a cluster may have left files here. If they cannot be read, they stay, and are
    // refused below.
    if !disk.exists(RESTORING_FILE)? {
        let _ = data_dir::remove_unused(driver, disk).await;
    }
    let disk = &**disk;
    // A refused start may leave the reserve. The marker is written under a temporary name first.
    let is_leftover = |name: &String| name == reserve::FILE || name.starts_with(RESTORING_FILE);
    let is_empty = disk.list()?.iter().all(is_leftover);
    if !is_empty && !disk.exists(RESTORING_FILE)? {
        return Err(ForkError::NotEmpty);
    }
    marker_file::write(disk, RESTORING_FILE, "")?;
    Ok(remove_attempt(disk)?)
}

/// Restores a snapshot to an empty data directory, as the only member of a new cluster.
///
/// # Errors
/// See [`ForkError`].
pub async fn restore(
    disk: Arc<dyn Disk>,
    driver: &Driver,
    node: NodeId,
    snapshot: impl SnapshotSource,
) -> Result<RestoredSnapshot, ForkError> {
    restore_with(disk, driver, node, snapshot, &|_| true).await
}

/// Restores like [`restore`], but keeps the list of clients only if `keeps_access` says so.
///
/// # Errors
/// See [`ForkError`].
pub async fn restore_with(
    disk: Arc<dyn Disk>,
    driver: &Driver,
    node: NodeId,
    snapshot: impl SnapshotSource,
    keeps_access: &(dyn Fn(&AccessList) -> bool + Sync),
) -> Result<RestoredSnapshot, ForkError> {
    begin_restore(&disk, driver).await?;
    let restored = restore_files(&disk, driver, node, snapshot, keeps_access).await;
    if restored.is_ok() {
        disk.remove(RESTORING_FILE)?
    } else {
        remove_attempt(&*disk)?
    }
    restored
}

/// Removes all files but the marker.
fn remove_attempt(disk: &dyn Disk) -> io::Result<()> {
    let names = disk.list()?;
    names.iter().filter(|name| *name != RESTORING_FILE).try_for_each(|name| disk.remove(name))
}

async fn restore_files(
    disk: &Arc<dyn Disk>,
    driver: &Driver,
    node: NodeId,
    mut snapshot: impl SnapshotSource,
    keeps_access: &(dyn Fn(&AccessList) -> bool + Sync),
) -> Result<RestoredSnapshot, ForkError> {
    let expected = ExpectedIdentity::Node { node, new_incarnation: driver.random() };
    let (log, state) = open(driver, disk, &expected).await?;
    let mut receiver = state.receive().await?;
    for number in 0.. {
        let Some(chunk) = snapshot.chunk(number)? else { break };
        receiver.accept(number, chunk.into()).await?;
    }
    let received = receiver.finish().await?;
    let last = received.position();
    let cluster = received.cluster();
    let view = received.view();
    let mut restored = RestoredSnapshot::read(cluster, last.index, &*view)?;
    let has_access_list = restored.access.version > 0;
    restored.keeps_access = !has_access_list || keeps_access(&restored.access);
    let members = SavedMembership::of_snapshot(&received)?;
    let missing_plan = missing_plan(&*view, cluster, &members)?;
    drop(view);

    log.set_purge_floor(last.index).await?;
    log.purge(last).await?;
    let membership = begin_log(driver, &log, last, missing_plan).await?;
    state.adopt_cluster(log.identity().cluster);
    state.install(received).await?;
    // Deleting the list needs no log entry, because other nodes and backups start from a snapshot of this node.
    let mut writes = BTreeMap::new();
    if !restored.keeps_access {
        writes.insert(keys::ACCESS_LIST.to_vec(), None);
    }
    // The old membership may have another node with this id. A new node that gets a snapshot with the
    // old membership would refuse this node.
    state.commit(membership.position, writes, Some(membership));
    state.flush_memtable().await?;
    close(log, state).await;
    Ok(restored)
}

impl RestoredSnapshot {
    fn read(cluster: [u8; 16], index: u64, view: &dyn StateView) -> Result<Self, ForkError> {
        let meta = query::meta(view)?;
        Ok(Self {
            cluster,
            index,
            time: rfc3339(meta.time_us),
            sessions: meta.sessions,
            module: query::active_module(view)?.map(|active| active.manifest),
            access: query::access_list(view)?,
            keeps_access: true,
        })
    }
}

/// Returns the first plan of the old cluster, if its data has none. Release 0.1.0 wrote no plan, but
/// the new leader learns from it that the sessions belong to another cluster.
fn missing_plan(
    view: &dyn StateView,
    cluster: [u8; 16],
    membership: &SavedMembership,
) -> Result<Option<MembershipPlan>, ForkError> {
    if query::membership_plan(view)?.is_some() {
        return Ok(None);
    }
    if cluster == NO_CLUSTER || membership.members.is_empty() {
        return Err(ForkError::NoCluster);
    }
    Ok(Some(MembershipPlan::first(cluster, membership.members.keys())))
}

/// Gives the log the id of a new cluster, and appends a membership with only this node.
async fn begin_log(
    driver: &Driver,
    log: &LogStore,
    last: LogPosition,
    missing_plan: Option<MembershipPlan>,
) -> Result<state::Membership, ForkError> {
    let Identity { node, incarnation, .. } = log.identity();
    // The leader adds its addresses.
    let member = Member { incarnation, ..Member::default() };
    let after = |count| LogPosition { index: last.index + count, ..last };
    let (entry, membership) = only_member(after(1), node, member);
    let mut entries = vec![entry];
    if let Some(plan) = missing_plan {
        let operations = vec![Operation::SetMembershipPlan(plan)];
        let content = Entry { time_us: 0, seed: driver.random(), operations }.encode().into();
        entries.push(LogEntry { position: after(2), kind: EntryKind::Normal, content });
    }
    let new_cluster_id = driver.random();
    log.fork(new_cluster_id, entries).await?;
    Ok(membership)
}

async fn open(
    driver: &Driver,
    disk: &Arc<dyn Disk>,
    expected: &ExpectedIdentity,
) -> Result<(LogStore, StateStore), StartError> {
    data_dir::open(driver, disk, expected, &Tuning::default(), &Arc::new(Metrics::new())).await
}

/// Closes the files. Everything in them is durable already.
async fn close(log: LogStore, state: StateStore) {
    state.close().await;
    let _ = log.close().await;
}

#[cfg(test)]
mod new_cluster_test;
