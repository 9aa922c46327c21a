//! The reasons for which other nodes keep this one out of its cluster. The node remembers such a reason in its data
//! directory, because its witness may be absent at the next start.

use std::sync::Arc;

use quorate_raft::network::acknowledged::DurableLogEnd;
use quorate_raft::types::NodeId;
use quorate_runtime::drive::Driver;
use quorate_storage::disk::Disk;
use quorate_storage::log::LogStore;
use serde::{Deserialize, Serialize};

use super::error::StartError;
use super::stale_data_check::log_end;
use crate::data_dir::{EXCLUDED_FILE, findings};

/// The reason why a node must not take part in its cluster. Later releases must read its JSON.
#[derive(Debug, Clone, thiserror::Error, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Exclusion {
    /// The node acknowledged votes or log entries that its data directory does not contain.
    #[error(
        "this data directory is an older copy: this node had {} log entries in term {} when it \
         answered node {peer}, and now has {} in term {}. Put the newest data directory back, \
         and keep nothing of this one, not even its file `{EXCLUDED_FILE}`. Without the newest directory, this \
         node cannot take part any more",
        acknowledged.entries, acknowledged.term, found.entries, found.term
    )]
    OlderCopy {
        peer: NodeId,
        /// The end of the log that this node acknowledged to the peer.
        #[serde(with = "StoredLogEnd")]
        acknowledged: DurableLogEnd,
        /// The end of the log in the data directory.
        #[serde(with = "StoredLogEnd")]
        found: DurableLogEnd,
    },
    /// Another process with the same identity takes part in the cluster.
    #[error(
        "another process runs as node {node}, or has done so, with clients at {address}. One of the two \
         data directories is a copy. Stop the process that uses the copy, and delete the copy. Only if this \
         directory is the original, then delete its file `{EXCLUDED_FILE}`"
    )]
    RunsElsewhere {
        node: NodeId,
        /// Address of the other process for clients.
        address: String,
    },
    /// The cluster goes on without this node.
    #[error(
        "this node was removed from the cluster. To use the host again, start it with an empty data \
         directory. It then says if it needs `quorate cluster seat open`. If another data directory has \
         taken its seat, put that one back. For a cluster without seats, \
         see \"Move to seats\" in the manual"
    )]
    Removed,
    /// A member has begun a new cluster with its data.
    #[error(
        "`quorate repair quorum` has made node {node} the first node of another cluster, which replaces \
         this one. To add this host to it, start it in its seat with an empty data directory. If the \
         repair was a mistake, stop node {node}, delete the file `{EXCLUDED_FILE}` in this data directory, and \
         start this node again. For a cluster without seats, see \"Move to seats\" in the manual"
    )]
    Superseded { node: NodeId },
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "DurableLogEnd")]
struct StoredLogEnd {
    term: u64,
    entries: u64,
}

impl Exclusion {
    /// Makes later starts fail for this reason too.
    pub(crate) async fn remember(&self, driver: &Driver, disk: &Arc<dyn Disk>, log: &LogStore) {
        findings::save(driver, disk, log, EXCLUDED_FILE, self.clone()).await;
    }
}

/// Fails if an earlier process was excluded with this data.
pub(crate) fn check_earlier(disk: &dyn Disk, log: &LogStore) -> Result<(), StartError> {
    let now = log_end(log);
    match findings::load::<Exclusion>(disk, log, EXCLUDED_FILE)? {
        None => Ok(()),
        // The newest files were copied over the old ones. A later term alone does not show that, because the old copy
        // may have voted just before it stopped.
        Some(Exclusion::OlderCopy { acknowledged, .. })
            if now.term >= acknowledged.term && now.entries >= acknowledged.entries =>
        {
            Ok(disk.remove(EXCLUDED_FILE)?)
        }
        Some(exclusion) => Err(exclusion.into()),
    }
}
