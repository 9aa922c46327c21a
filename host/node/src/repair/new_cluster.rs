//! Starts a new cluster with existing data: that of a stopped node (`quorate repair quorum`, [`Survivor`]), or a
//! snapshot (`quorate snapshot restore`, [`restore`]).
//!
//! The new cluster has a different id, and one member. Nodes of the old cluster cannot talk to it, even
//! if they still run. Its first leader ends the old sessions before it serves clients, and
//! [leaves the splits](quorate_core::split::restored) of the old cluster.
//! The step from the old cluster to the new one is called a *fork*. The leader notices a fork because the membership
//! plan in the data still has the id of the old cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use quorate_admin_api::rfc3339;
use quorate_core::access::AccessList;
use quorate_core::entry::{Entry, Operation};
use quorate_core::module::Manifest;
use quorate_core::records::{MembershipPlan, Record as _};
use quorate_core::snapshot::SnapshotSource;
use quorate_core::split::restored::Decision;
use quorate_core::split::{self, SplitStatus};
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
use crate::data_dir::{self, ARCHIVE_FILE, DATA_MISSING_FILE, RESTORING_FILE};
use crate::settings::Tuning;
use crate::start::error::StartError;

/// A stopped node of a cluster that has lost the majority of its nodes.
#[derive(Debug)]
pub struct Survivor {
    pub node: NodeId,
    pub cluster: [u8; 16],
    /// Voters of the cluster, by the newest membership in the log.
    pub voters: BTreeSet<NodeId>,
    /// The last entry of the log.
    pub last: LogPosition,
    /// Index of the last entry that this node knows to be committed.
    pub committed: u64,
    pub sessions: u64,
    /// The splits as of the last flush. The log may have later operations.
    pub splits: SplitStatus,
    /// An archive to which a backup has copied the cluster, if one has reported to this node.
    pub archive: Option<String>,
    /// A membership plan with the id of the old cluster. It is set only if the data has no plan, and is then added to
    /// the log, so that the new leader notices the fork.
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
    /// The splits in the snapshot.
    pub splits: SplitStatus,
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
    #[error("this state has no split that waits for partition 1")]
    NothingToDecide,
    #[error("keys may have been revoked after this state, and the restore would admit them again")]
    UnknownRevocations,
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
        let survivor = Self::read(&log, &state, disk, driver).await;
        close(log, state).await;
        survivor
    }

    async fn read(
        log: &LogStore,
        state: &StateStore,
        disk: Arc<dyn Disk>,
        driver: Driver,
    ) -> Result<Self, ForkError> {
        let membership = SavedMembership::newest(log, state).await?;
        let view = state.view();
        let Identity { node, cluster, .. } = log.identity();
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
            splits: split::status(&*view)?,
            archive: marker_file::read(&*disk, ARCHIVE_FILE)?,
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
        // The log and the state each store the cluster id, and cannot change in one step. A state without an id fits
        // any log. So the state has no id while the log changes, and a crash in between does no harm.
        state.adopt_cluster(NO_CLUSTER);
        state.flush_memtable().await?;
        let operations = self.missing_plan.map(Operation::SetMembershipPlan);
        begin_log(&self.driver, &log, self.last, operations).await?;
        state.adopt_cluster(log.identity().cluster);
        state.flush_memtable().await?;
        close(log, state).await;
        // This marker file keeps a node from starting if the node has committed entries that its cluster has lost. The
        // new cluster begins with this node's log, and so has these entries. The marker can therefore go.
        Ok(self.disk.remove(lost_entries::MARKER_FILE)?)
    }
}

/// Writes the *marker* [`RESTORING_FILE`] to an empty data directory, so that no node starts there until [`restore`]
/// has succeeded. Removes the files of an earlier attempt.
///
/// # Errors
/// [`ForkError::NotEmpty`], or any I/O error.
pub async fn begin_restore(disk: &Arc<dyn Disk>, driver: &Driver) -> Result<(), ForkError> {
    // A node that never got into a cluster may have left files here, which can go. If removing them fails, the
    // directory is refused below.
    if !disk.exists(RESTORING_FILE)? {
        let _ = data_dir::remove_unused(driver, disk).await;
    }
    let disk = &**disk;
    // Some files do not count: those that a refused start may leave, and the marker, also under the temporary name that
    // it has while it is written.
    let is_leftover = |name: &String| {
        name == reserve::FILE || name == DATA_MISSING_FILE || name.starts_with(RESTORING_FILE)
    };
    let is_empty = disk.list()?.iter().all(is_leftover);
    // With the marker, all other files come from an earlier attempt.
    if !is_empty && !disk.exists(RESTORING_FILE)? {
        return Err(ForkError::NotEmpty);
    }
    marker_file::write(disk, RESTORING_FILE, "")?;
    Ok(remove_attempt(disk)?)
}

/// Returns the list of clients with which a restored cluster begins, or `None` for no list.
pub type ChooseAccess<'a> =
    dyn Fn(&RestoredSnapshot) -> Result<Option<AccessList>, ForkError> + Sync + 'a;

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
    restore_with(disk, driver, node, snapshot, &|old| Ok(Some(old.access.clone())), None).await
}

/// Restores like [`restore`], but replaces the snapshot's access list (the clients that may connect) with the one that
/// `choose_access` returns for it. With `None`, the new cluster has no list. `decision` ends a split in which the
/// cluster waits for partition 1.
///
/// # Errors
/// See [`ForkError`].
pub async fn restore_with(
    disk: Arc<dyn Disk>,
    driver: &Driver,
    node: NodeId,
    snapshot: impl SnapshotSource,
    choose_access: &ChooseAccess<'_>,
    decision: Option<Decision>,
) -> Result<RestoredSnapshot, ForkError> {
    begin_restore(&disk, driver).await?;
    let restored = restore_files(&disk, driver, node, snapshot, choose_access, decision).await;
    if restored.is_ok() {
        disk.remove(RESTORING_FILE)?
    } else {
        remove_attempt(&*disk)?
    }
    restored
}

/// Removes the files of an unfinished restore. The marker stays.
fn remove_attempt(disk: &dyn Disk) -> io::Result<()> {
    let names = disk.list()?;
    names.iter().filter(|name| *name != RESTORING_FILE).try_for_each(|name| disk.remove(name))
}

/// Writes the log and the state of the new cluster.
async fn restore_files(
    disk: &Arc<dyn Disk>,
    driver: &Driver,
    node: NodeId,
    mut snapshot: impl SnapshotSource,
    choose_access: &ChooseAccess<'_>,
    decision: Option<Decision>,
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
    let old_membership = SavedMembership::of_snapshot(&received)?;
    let mut restored = RestoredSnapshot::read(cluster, last.index, &*view)?;
    let access = choose_access(&restored)?;
    restored.keeps_access = access.is_some();
    let missing_plan = missing_plan(&*view, cluster, &old_membership)?;
    drop(view);
    let mut operations = Vec::from_iter(missing_plan.map(Operation::SetMembershipPlan));
    if let Some(decision) = decision {
        let waiting = restored.splits.unfinished().filter(|split| split.awaits_decision());
        let waiting = waiting.ok_or(ForkError::NothingToDecide)?;
        operations.push(Operation::Split(decision.operation(waiting)));
    }

    // Make the empty log begin after the snapshot, by purging it up to there. A log refuses a purge beyond its *purge
    // floor*, so raise the floor first.
    log.set_purge_floor(last.index).await?;
    log.purge(last).await?;
    let membership = begin_log(driver, &log, last, operations).await?;
    state.adopt_cluster(log.identity().cluster);
    state.install(received).await?;

    // Changing the access list needs no log entry, because other nodes and backups start from a snapshot
    // of this node.
    let mut writes = BTreeMap::new();
    if access.as_ref() != Some(&restored.access) {
        writes.insert(keys::ACCESS_LIST.to_vec(), access.map(|list| list.to_bytes().into()));
    }
    // Apply the new membership right now, so that no snapshot has the old one. A membership records the data directory
    // of each node, and the old one may list this node's id with its former directory. A node that installed such a
    // snapshot would take this node for a stranger, and refuse its calls.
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
            splits: split::status(view)?,
            module: query::active_module(view)?.map(|active| active.manifest),
            access: query::access_list(view)?,
            keeps_access: true,
        })
    }
}

/// Returns a membership plan (the record of the wanted members) for the old cluster, if its data has none, as in
/// release 0.1.0.
///
/// The new leader needs such a plan to notice the fork: it ends the old sessions if the plan names a different cluster.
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

/// Gives the log the id of a new cluster. After the entry `last`, appends a membership with only this node, and then
/// an entry for each of the `operations`. Returns that membership.
async fn begin_log(
    driver: &Driver,
    log: &LogStore,
    last: LogPosition,
    operations: impl IntoIterator<Item = Operation>,
) -> Result<state::Membership, ForkError> {
    let Identity { node, incarnation, .. } = log.identity();
    // `incarnation` is the random id of the data directory. The node adds its addresses once it leads.
    let member = Member { incarnation, ..Member::default() };
    let after_last = |count| LogPosition { index: last.index + count, ..last };
    let (entry, membership) = only_member(after_last(1), node, member);
    let mut entries = vec![entry];
    for (count, operation) in (2..).zip(operations) {
        let operations = vec![operation];
        // The replicated clock never goes back, so an entry with the time 0 only advances it by a microsecond.
        let content = Entry { time_us: 0, seed: driver.random(), operations }.encode().into();
        entries.push(LogEntry { position: after_last(count), kind: EntryKind::Normal, content });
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
