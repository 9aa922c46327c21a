//! Watches the disk: its free space, writes that hang, and damaged data.

use std::time::Duration;

use quorate_core::state::Fault;

use crate::context::NodeContext;
use crate::data_dir::LOG_FILE;

/// Pause between two rounds of [`watch_log`].
const ROUND_PAUSE: Duration = Duration::from_millis(500);
/// Pause between two *scrubs*, each of which reads the whole state to find damage.
const SCRUB_PAUSE: Duration = Duration::from_secs(600);
/// A disk that completes no write during this many rounds has failed: 30 s.
const STALLED_ROUNDS_MAX: u32 = 60;
/// Pause between two checks of the free disk space. The *reserve* is a file that the node deletes to gain room when the
/// disk is nearly full. It must be large enough for the writes during one pause.
const DISK_CHECK_PAUSE: Duration = Duration::from_millis(100);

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

/// Fails the node if its disk hangs. A leader would otherwise go on, and could never store its data.
/// Counts rounds instead of time, so that a process that was suspended does not blame its disk.
pub(crate) async fn watch_log(node: NodeContext) {
    let mut previous_waits_after = None;
    let mut stalled_rounds = 0;
    while stalled_rounds < STALLED_ROUNDS_MAX {
        node.driver.sleep(ROUND_PAUSE).await;
        // The number of the last durable write, if later writes are waiting. It stays the same while the disk hangs.
        let waits_after = node.log.waits_after();
        let is_stalled = waits_after.is_some() && waits_after == previous_waits_after;
        stalled_rounds = if is_stalled { stalled_rounds + 1 } else { 0 };
        previous_waits_after = waits_after;
    }
    node.failure.set(Fault::new(format!("{LOG_FILE}: the disk has not written anything for 30 s")));
}

/// Checks the free disk space, so that this node can refuse commands before the disk is full.
pub(crate) async fn watch_free_space(node: NodeContext) {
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
        if let Err(error) = node.driver.blocking(check).await {
            let message = format!("cannot check the free disk space: {error}");
            return node.failure.set(Fault::new(message));
        }
    }
}
