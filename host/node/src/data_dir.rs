//! Opens the two files in a node's data directory, the log and the state, and checks that they belong together.
//!
//! A process that finds that the directory must not be used again leaves a *marker file* there. Later starts then
//! refuse the directory.

pub(crate) mod findings;

use std::io;
use std::sync::Arc;

use quorate_core::state::Fault;
use quorate_raft::network::lost_entries;
use quorate_raft::types::NodeId;
use quorate_runtime::drive::Driver;
use quorate_runtime::metrics::{Metrics, observe};
use quorate_storage::disk::Disk;
use quorate_storage::log::{self, Commit, CommitObserver, ExpectedIdentity, LogStore};
use quorate_storage::marker_file;
use quorate_storage::state::StateStore;

use crate::context::NO_CLUSTER;
use crate::settings::Tuning;
use crate::start::error::StartError;

pub(crate) const LOG_FILE: &str = log::FILE;
pub(crate) const STATE_FILE: &str = "state.redb";

/// Marks a node whose data differs from that of a majority. The node does not start again.
const DIFFERS_FILE: &str = "state.differs";

/// Marks a data directory to which a snapshot is being restored.
pub(crate) const RESTORING_FILE: &str = "restoring";
/// Marks a node that began with an empty directory and formed a new cluster, but then learned that a running cluster
/// has a member at its address.
pub(crate) const SECOND_CLUSTER_FILE: &str = "second-cluster";

/// Has the [`Exclusion`](crate::Exclusion) that keeps this node out of its cluster.
pub(crate) const EXCLUDED_FILE: &str = "excluded";
/// Marks an empty directory whose node a running cluster has called as a member, and has the id of the caller. The node
/// then takes part in no new cluster by itself.
pub(crate) const DATA_MISSING_FILE: &str = "data-missing";
/// Has the range of keys in which this node's data has differed from another's, while no majority could decide.
pub(crate) const DISPUTED_FILE: &str = "state.disputed";

/// Has the name of an archive to which a backup has copied the cluster.
pub(crate) const ARCHIVE_FILE: &str = "backup-archive";

/// The reason why a node with [`SECOND_CLUSTER_FILE`] does not run.
pub(crate) const SECOND_CLUSTER: &str = "this node began with an empty data directory, but a running \
    cluster has a member at its address. Put the data directory of this member back, or start this node \
    with an empty one, with node.seat, and with all seats in [cluster.peers]. For a cluster without seats, see \
    \"Move to seats\" in the manual";

/// Refuses a data directory that a node must not start with.
///
/// # Errors
/// [`StartError::Marked`], or any I/O error.
pub(crate) fn check_markers(disk: &dyn Disk) -> Result<(), StartError> {
    if disk.exists(RESTORING_FILE)? {
        return Err(StartError::Marked(
            "a restore failed or was interrupted in this data directory. Run it again. For a \
             new cluster without data, empty the directory instead",
        ));
    }
    if disk.exists(SECOND_CLUSTER_FILE)? {
        return Err(StartError::Marked(SECOND_CLUSTER));
    }
    Ok(())
}

/// Refuses the data directory of a node that has stopped because its leader lacked an entry that the node knew to be
/// committed. Only a repair may use such a directory.
///
/// # Errors
/// [`StartError::EntriesLost`], or any I/O error.
pub(crate) fn check_lost_entries(disk: &dyn Disk) -> Result<(), StartError> {
    match marker_file::read(disk, lost_entries::MARKER_FILE)? {
        Some(evidence) => Err(StartError::EntriesLost(lost_entries::fault(&evidence))),
        None => Ok(()),
    }
}

/// Writes [`DIFFERS_FILE`]. `index` is the entry of the consistency check that found the
/// difference.
///
/// # Errors
/// Any I/O error.
pub(crate) fn mark_different(disk: &dyn Disk, index: u64) -> io::Result<()> {
    marker_file::write(disk, DIFFERS_FILE, &index.to_string())
}

/// The fault of a node whose data differs from that of a majority.
pub(crate) fn difference(index: u64) -> Fault {
    Fault::for_operator(format!(
        "{STATE_FILE} differs from what a majority of the nodes has stored, as of entry {index}. \
         This node cannot take part any more. Keep its data directory for an analysis"
    ))
}

/// Returns the id of the node in the log, or `None` if there is no log yet.
///
/// # Errors
/// If the log cannot be read.
pub(crate) fn node_id(disk: &dyn Disk) -> Result<Option<NodeId>, StartError> {
    Ok(log::identity(disk)?.map(|identity| identity.node))
}

/// Removes the files of a node that has only waited for a cluster, so that the directory can get a different
/// node id. Files with a cluster, a vote or an entry stay.
///
/// # Errors
/// If the files cannot be read, or do not belong together.
pub(crate) async fn remove_unused(driver: &Driver, disk: &Arc<dyn Disk>) -> Result<(), StartError> {
    let Some(identity) = log::identity(&**disk)? else { return Ok(()) };
    if identity.cluster != NO_CLUSTER {
        return Ok(());
    }
    let tuning = Tuning::default();
    let metrics = Arc::new(Metrics::new());
    let (log, state) = open(driver, disk, &ExpectedIdentity::Existing, &tuning, &metrics).await?;
    let is_unused =
        log.vote().is_none() && log.bounds().last.is_none() && state.applied().is_none();
    state.close().await;
    log.close().await.map_err(io::Error::other)?;
    if is_unused {
        // Remove the log last. A crash in between must not leave a state without a log, which `open` refuses.
        // `END_FILE` is a small file that records where the log ends.
        for name in [STATE_FILE, log::END_FILE, LOG_FILE] {
            disk.remove(name)?;
        }
    }
    Ok(())
}

/// Opens the log and the state, or creates them. Checks that they belong together.
pub(crate) async fn open(
    driver: &Driver,
    disk: &Arc<dyn Disk>,
    expected: &ExpectedIdentity,
    tuning: &Tuning,
    metrics: &Arc<Metrics>,
) -> Result<(LogStore, StateStore), StartError> {
    if let Some(index) = marker_file::read(&**disk, DIFFERS_FILE)? {
        return Err(StartError::Differs(difference(index.parse().unwrap_or(0))));
    }
    if disk.exists(STATE_FILE)? && !disk.exists(LOG_FILE)? {
        return Err(StartError::NoLog);
    }
    let observer: Arc<dyn CommitObserver> = Arc::new(CommitTimes(Arc::clone(metrics)));
    let log = LogStore::open(driver, &**disk, expected, tuning.log.clone(), Some(observer))?;
    // The state asks the log how far it is on disk, so that a flush never gets ahead of the log.
    let durability = Arc::new(log.clone());
    let state = StateStore::open(
        Arc::clone(disk),
        driver.clone(),
        durability,
        log.identity(),
        tuning.state.clone(),
    )?;
    catch_up_with_state(&log, &state).await?;
    // The log may drop the entries up to the last flush of the state.
    if let Some(durable) = state.durable_applied() {
        log.set_purge_floor(durable.index).await?;
    }
    Ok((log, state))
}

/// Normally the log has every entry that the state has applied, and this does nothing. Only a snapshot may put the
/// state ahead of the log: the process ended after it had installed the snapshot, and before it purged the log. This
/// function then completes the purge. It refuses any other state that is ahead.
async fn catch_up_with_state(log: &LogStore, state: &StateStore) -> Result<(), StartError> {
    let last = log.bounds().last;
    let Some(applied) = state.applied() else { return Ok(()) };
    let log_reaches_applied = last.is_some_and(|last| last.index >= applied.index);
    if log_reaches_applied {
        return Ok(());
    }
    let is_from_snapshot = state.installed() == Some(applied);
    if !is_from_snapshot {
        let last = last.map_or(0, |last| last.index);
        return Err(StartError::StateAhead { applied: applied.index, last });
    }
    // The *purge floor* is the last entry that the log may drop, because the state on disk has its effects.
    log.set_purge_floor(applied.index).await?;
    log.purge(applied).await?;
    Ok(())
}

/// Records the duration of each write transaction of the log, as a metric.
#[derive(Debug)]
struct CommitTimes(Arc<Metrics>);

impl CommitObserver for CommitTimes {
    fn committed(&self, commit: Commit) {
        observe(&self.0.log_fsync_duration, commit.took);
    }
}

#[cfg(test)]
mod pair_test;
#[cfg(test)]
mod power_loss_test;
