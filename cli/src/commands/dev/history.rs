//! The archive that `quorate dev` keeps of its own cluster, for `quorate backup history` and related commands.
//!
//! It is an ordinary backup in the data directory. The [`Copier`] of `quorate backup run` writes it.

use std::convert::Infallible;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_backup::cluster::Nodes;
use quorate_backup::{AcceptedCluster, Copier, CopyStatus, Directory, Policy};
use quorate_operator::Cluster;
use tokio::sync::watch;
use tokio::time::timeout;

use super::running::RunningNodes;
use crate::error::{CliError, Result};
use crate::local_node::runtime::driver;

/// Directory of the archive, in the data directory.
const DIRECTORY: &str = "archive";
/// Keeps the archive small: it has at most four snapshots. A new one is due when the log since the last snapshot is
/// larger than both 64 MiB and that snapshot.
const POLICY: Policy = Policy {
    interval: Duration::from_secs(1),
    review_interval: Duration::from_secs(600),
    keep: Some(Duration::from_secs(7 * 24 * 3600)),
    snapshots_max: 4,
    log_bytes_max: 64 << 20,
    recipients: Vec::new(),
    // The cluster may start again without data.
    cluster: AcceptedCluster::Any,
};
const FIRST_SNAPSHOT_TIME_MAX: Duration = Duration::from_secs(5);

/// Returns the absolute path of the archive. The nodes announce it, so that other commands need no `--from`.
pub(super) fn directory(data: &Path) -> Result<PathBuf> {
    std::path::absolute(data.join(DIRECTORY)).map_err(|error| unwritable(data, &error))
}

fn unwritable(data: &Path, error: &io::Error) -> CliError {
    CliError::host(format!("cannot write to {}: {error}", data.display()))
}

/// The archive, and the status of the copier that writes it.
pub(super) struct History {
    store: Directory,
    status: watch::Sender<CopyStatus>,
}

impl History {
    pub(super) fn open(data: &Path) -> Result<Self> {
        let store =
            Directory::create(&directory(data)?).map_err(|error| unwritable(data, &error))?;
        Ok(Self { store, status: watch::Sender::default() })
    }

    /// Copies the log and the snapshots of the cluster to the archive, until the future is dropped.
    pub(super) async fn record(
        &self,
        running: &RunningNodes,
        cluster: &Cluster,
    ) -> Result<Infallible> {
        let source = &Nodes::new(cluster.clone());
        let driver = &driver()?;
        let Self { store, status } = self;
        running.wait_for_any().await;
        Copier { source, store, policy: POLICY, driver, status }.run().await
    }

    /// Call this before the first command is sent. Commands before the first snapshot would be missing from the
    /// archive.
    pub(super) async fn wait_for_first_snapshot(&self) {
        let mut status = self.status.subscribe();
        let archived = status.wait_for(|status| status.newest.is_some());
        // A timeout is not an error, because the cluster is also useful without an archive.
        let _ = timeout(FIRST_SNAPSHOT_TIME_MAX, archived).await;
    }
}
