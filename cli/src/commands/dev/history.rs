//! The archive that `quorate dev` keeps of its own cluster, for `quorate backup history` and its siblings.

use std::convert::Infallible;
use std::path::Path;
use std::time::Duration;

use futures::future::join_all;
use quorate_backup::{Copier, CopyStatus, Directory, Policy};
use quorate_node::Node;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::commands::backup::nodes::Nodes;
use crate::error::{CliError, Result};
use crate::local_node::runtime::driver;
use crate::options::GlobalArgs;

/// Directory of the archive, in the data directory.
const DIRECTORY: &str = "archive";
/// Bounds the archive: four snapshots, each with 64 MiB of log, or with as much as its own size.
const POLICY: Policy = Policy {
    interval: Duration::from_secs(1),
    review_interval: Duration::from_secs(600),
    keep: Some(Duration::from_secs(7 * 24 * 3600)),
    snapshots_max: 4,
    log_bytes_max: 64 << 20,
    recipients: Vec::new(),
    // Any cluster, also one that begins empty.
    cluster: Some(String::new()),
};
const FIRST_SNAPSHOT_TIME_MAX: Duration = Duration::from_secs(5);

pub(super) struct History {
    store: Directory,
    status: watch::Sender<CopyStatus>,
}

impl History {
    /// Creates the archive, and lets the nodes tell the CLI where it is.
    pub(super) fn open(data: &Path, nodes: &[Node]) -> Result<Self> {
        let failed = |error| CliError::host(format!("cannot write to {}: {error}", data.display()));
        let path = std::path::absolute(data.join(DIRECTORY)).map_err(failed)?;
        let store = Directory::create(&path).map_err(failed)?;
        for node in nodes {
            node.announce_archive(path.display().to_string());
        }
        Ok(Self { store, status: watch::Sender::default() })
    }

    /// Copies until it is cancelled. `options` name the nodes.
    pub(super) async fn keep(&self, nodes: &[Node], options: &GlobalArgs) -> Result<Infallible> {
        let (source, driver) = (&Nodes::new(options.clone()), &driver()?);
        let Self { store, status } = self;
        join_all(nodes.iter().map(Node::ready)).await;
        Ok(Copier { source, store, policy: POLICY, driver, status }.run().await)
    }

    /// Waits for the first snapshot. Commands before it would be missing in the history.
    pub(super) async fn begun(&self) {
        let mut status = self.status.subscribe();
        // The cluster is of use without a history, too.
        let _ = timeout(FIRST_SNAPSHOT_TIME_MAX, status.wait_for(|it| it.newest.is_some())).await;
    }
}
