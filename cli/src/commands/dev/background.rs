//! Runs the parts of a build without blocking the nodes.

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::process::Child;

use crate::error::{CliError, Result};

/// A process that leads a group of its own. Dropping it ends the group.
pub(super) struct ProcessGroup(pub(super) Child);

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        // There is no id once the process was waited for.
        if let Some(group) = self.0.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
            let _ = kill_process_group(group, Signal::TERM);
        }
    }
}

pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    let ended = tokio::task::spawn_blocking(work).await;
    ended.map_err(|error| CliError::host(format!("the build failed: {error}")))?
}
