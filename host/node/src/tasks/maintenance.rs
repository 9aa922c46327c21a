//! Runs the periodic jobs of a node: updates metrics, purges the log, and gives up leadership if the node is low on
//! disk space, or if an operator does not want it to lead. Stops consensus when the node fails.

use std::time::Duration;

use quorate_core::state::Fault;
use quorate_raft::network::peer_client::KeptLog;
use quorate_runtime::error_chain::ErrorChain;
use tokio::sync::watch;

use super::gauges::Gauges;
use super::leadership::{self, transfer_time};
use super::log_purge::purge_log;
use super::old_entries::OldEntries;
use crate::context::NodeContext;

/// Pause between two rounds of maintenance.
const ROUND_PAUSE: Duration = Duration::from_millis(500);

pub(crate) struct Maintenance {
    pub(crate) node: NodeContext,
    /// Tells the network from which index on followers can still get entries instead of a snapshot.
    pub(crate) kept_log: KeptLog,
    /// True while an operator does not want this node to lead.
    pub(crate) is_drained: watch::Receiver<bool>,
    pub(crate) gauges: Gauges,
    pub(crate) old_entries: OldEntries,
}

impl Maintenance {
    /// Repeats the maintenance until the node fails. Then stops consensus.
    pub(crate) async fn run(mut self) {
        let node = self.node.clone();
        let mut state_failed = node.state.failed();
        loop {
            tokio::select! {
                // The only exit. The next two branches set this failure, and so lead here in a later iteration.
                fault = node.failure.wait() => return self.stop_consensus(&fault).await,
                error = node.log.failed() => {
                    node.failure.set(Fault::new(ErrorChain(&*error).to_string()));
                }
                fault = state_failure(&mut state_failed) => node.failure.set(fault),
                // A round hangs if the disk does. A failure in one of the branches above cancels it.
                () = self.round() => {}
            }
        }
    }

    async fn round(&mut self) {
        self.node.driver.sleep(ROUND_PAUSE).await;
        self.gauges.update(&self.node).await;
        purge_log(&self.node, &self.kept_log, &mut self.old_entries).await;
        let is_drained = *self.is_drained.borrow();
        leadership::lead_only_if_fit(&self.node, is_drained).await;
        if let Some(fault) = self.node.consensus.fatal() {
            self.node.failure.set(fault);
        }
    }

    /// Transfers leadership and stops consensus, so that no other node waits while this one closes
    /// its files.
    async fn stop_consensus(&self, fault: &Fault) {
        if fault.poison.is_some() && self.node.consensus.leadership().is_leader {
            // Applying an operation has panicked. Let the followers learn that it is committed, because the operator
            // needs to see if they panic there, too.
            self.node.driver.sleep(self.node.settings.timing.heartbeat).await;
        }
        // `|_| true` accepts any voter as the successor.
        if !leadership::transfer(&self.node, transfer_time(&self.node), |_| true).await {
            tracing::warn!("no other node became the leader in time");
        }
        self.node.consensus.set_campaigning(false);
        self.node.failure.set_ready_to_exit();
        // openraft may wait for an entry that cannot be applied. `RaftGroup::stop` then ends the apply loop, which
        // releases openraft.
        if let Err(fault) = self.node.consensus.stop().await {
            tracing::error!(%fault, "consensus did not stop cleanly");
        }
    }
}

/// Waits until the state store fails.
async fn state_failure(failed: &mut watch::Receiver<Option<Fault>>) -> Fault {
    let fault = match failed.wait_for(Option::is_some).await {
        Ok(fault) => fault.clone(),
        Err(_) => None,
    };
    fault.unwrap_or_else(|| Fault::new("the state store has ended"))
}
