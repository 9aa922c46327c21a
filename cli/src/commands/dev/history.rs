//! The archive that `quorate dev` keeps of its own cluster, for `quorate backup history` and its siblings.

use std::convert::Infallible;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_backup::{Copier, CopyStatus, Directory, Policy};
use tokio::sync::watch;
use tokio::time::timeout;

use super::cluster::Running;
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

/// Returns the directory of the archive, which the nodes tell the CLI.
pub(super) fn directory(data: &Path) -> Result<PathBuf> {
    std::path::absolute(data.join(DIRECTORY)).map_err(|error| unwritable(data, &error))
}

fn unwritable(data: &Path, error: &io::Error) -> CliError {
    CliError::host(format!("cannot write to {}: {error}", data.display()))
}

pub(super) struct History {
    store: Directory,
    status: watch::Sender<CopyStatus>,
}

impl History {
    pub(super) fn open(data: &Path) -> Result<Self> {
        let store = Directory::create(&directory(data)?).map_err(|it| unwritable(data, &it))?;
        Ok(Self { store, status: watch::Sender::default() })
    }

    /// Copies until it is cancelled. `options` name the nodes.
    pub(super) async fn keep(&self, running: &Running, options: &GlobalArgs) -> Result<Infallible> {
        let (source, driver) = (&Nodes::new(options.clone()), &driver()?);
        let Self { store, status } = self;
        running.first().await;
        Ok(Copier { source, store, policy: POLICY, driver, status }.run().await)
    }

    /// Waits for the first snapshot. Commands before it would be missing in the history.
    pub(super) async fn begun(&self) {
        let mut status = self.status.subscribe();
        // The cluster is of use without a history, too.
        let _ = timeout(FIRST_SNAPSHOT_TIME_MAX, status.wait_for(|it| it.newest.is_some())).await;
    }
}
