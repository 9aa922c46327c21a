//! Watches the disk: its free space, lost files, and damaged data.

use std::time::Duration;

use quorate_core::state::Fault;

use crate::context::NodeContext;

/// Pause between two *scrubs*, each of which reads the whole state to find damage.
const SCRUB_PAUSE: Duration = Duration::from_secs(600);
/// Pause between two checks of the free disk space. The *reserve* is a file that the node deletes to gain room when the
/// disk is nearly full. It must be large enough for the writes during one pause.
const DISK_CHECK_PAUSE: Duration = Duration::from_millis(100);
const FILE_CHECK_PAUSE: Duration = Duration::from_millis(250);

/// Reads all of `state.redb` periodically, at a limited rate, so that damage is found while other nodes
/// still have the data. Any damage fails the node.
pub(crate) async fn scrub(node: NodeContext) {
    loop {
        node.driver.sleep(SCRUB_PAUSE).await;
        let started = node.driver.now();
        if let Err(fault) = node.state.scrub().await {
            return node.failure.set(fault);
        }
        let took = node.driver.now().saturating_duration_since(started);
        tracing::debug!(?took, "scrubbed the state");
    }
}

/// Fails the node if one of its files is lost. The log checks that too, but only after a write.
///
/// The checks go on after the failure, because the process ends once the files are back.
pub(crate) async fn watch_files(node: NodeContext) {
    loop {
        node.driver.sleep(FILE_CHECK_PAUSE).await;
        let files = node.disk.open_databases();
        if let Err(lost) = node.driver.blocking(move || files.check()).await
            && node.failure.get().is_none()
        {
            node.failure.set(Fault::new(lost.to_string()));
        }
    }
}

/// Checks the free disk space, so that this node can refuse commands before the disk is full.
///
/// After a failed check, the node goes on with the last result.
pub(crate) async fn watch_free_space(node: NodeContext) {
    let mut has_failed = false;
    loop {
        node.driver.sleep(DISK_CHECK_PAUSE).await;
        let reserve = node.reserve.clone();
        let state = node.state.clone();
        // `look` measures the free space, deletes or creates the reserve accordingly, and returns the budget: the
        // number of bytes that flushing the state may take on the disk.
        let check = move || -> std::io::Result<()> {
            let budget = reserve.look(state.disk_needs()?)?;
            state.set_disk_budget(budget);
            Ok(())
        };
        let checked = node.driver.blocking(check).await;
        match &checked {
            Err(error) if !has_failed => tracing::warn!(%error, "cannot check the free disk space"),
            Ok(()) if has_failed => tracing::info!("the free disk space is known again"),
            _ => {}
        }
        has_failed = checked.is_err();
    }
}
