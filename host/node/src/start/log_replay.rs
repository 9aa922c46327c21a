//! Applies the committed entries of the log before a node takes part in the cluster.

use std::ops::Range;

use quorate_core::query;
use quorate_core::state::Fault;
use quorate_engine::THREAD_STACK_BYTES;
use quorate_raft::machine::Applier;
use quorate_storage::log::LogStore;
use tokio::sync::oneshot;

use super::error::StartError;

/// Loads the active module, and applies the committed entries since the last flush. Otherwise
/// openraft would apply them, without waiting for flushes, and could fill the memory.
pub(crate) async fn replay(log: &LogStore, applier: Applier) -> Result<(), StartError> {
    let applied = applier.state.applied().map(|position| position.index);
    let range = log.replay_range(applied)?;
    let driver = applier.driver.clone();
    let (done, replayed) = oneshot::channel();
    let log = log.clone();
    let run = async move {
        // Sending fails if the start of the node was cancelled.
        let _ = done.send(apply_range(&log, &applier, range).await);
    };
    // Applying entries blocks and runs the module, so it needs a thread of its own, with a stack for the module.
    let thread = driver.thread("quorate-replay", THREAD_STACK_BYTES, run)?;
    let replayed = replayed.await.unwrap_or_else(|_| Err(Fault::new("replay panicked")));
    thread.ended().await;
    replayed.map_err(StartError::Replay)
}

async fn apply_range(log: &LogStore, applier: &Applier, range: Range<u64>) -> Result<(), Fault> {
    query::load_active_module(&*applier.state.view(), &*applier.modules)?;
    let mut next = range.start;
    while next < range.end {
        let piece = log.read_piece(next..range.end).await;
        let piece = piece.map_err(|error| Fault::new(error.to_string()))?;
        if piece.is_empty() {
            return Err(Fault::new(format!("entry {next} is missing in the log")));
        }
        for entry in piece {
            // This wait and the one below let the flushes keep up, which limits the disk space and the memory in use.
            applier.state.wait_for_disk_budget().await;
            applier.replay(entry)?;
            next += 1;
        }
        applier.state.wait_for_capacity().await?;
    }
    Ok(())
}
