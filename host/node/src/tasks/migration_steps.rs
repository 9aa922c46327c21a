//! Continues a migration that runs in steps.

use std::time::Duration;

use quorate_core::entry::Operation;
use quorate_gateway::GatewayHandle;

use crate::context::NodeContext;

/// Pause after a step that could not be proposed.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// Proposes the steps of a migration while this node leads, one after the other. An earlier leader
/// may have begun the migration.
pub(crate) async fn propose_steps(node: NodeContext, gateway: GatewayHandle) {
    let mut next_step = node.apply_status.migration_step();
    let mut leadership = node.consensus.watch_leadership();
    loop {
        let is_leader = leadership.borrow_and_update().is_leader;
        let step = *next_step.borrow_and_update();
        let Some(number) = step.filter(|_| is_leader) else {
            let changed = tokio::select! {
                changed = next_step.changed() => changed,
                changed = leadership.changed() => changed,
            };
            if changed.is_err() {
                return;
            }
            continue;
        };
        // The gateway must learn about the requests and timers of the step, so it proposes the
        // step. A step that was applied before changes nothing.
        if let Err(error) = gateway.propose(Operation::MigrationStep { number }).await {
            tracing::debug!(%error, number, "a migration step was not applied");
            node.driver.sleep(RETRY_PAUSE).await;
        }
    }
}
