//! Continues a migration that runs in steps.

use std::time::Duration;

use quorate_deployment::ModuleManager;

use crate::context::NodeContext;

/// Pause after a step that could not be proposed.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// Proposes the steps of a migration while this node leads, one after the other. An earlier leader
/// may have begun the migration.
pub(crate) async fn propose_steps(node: NodeContext, modules: ModuleManager) {
    let mut next_step = node.apply_status.migration_step();
    let mut leadership = node.consensus.watch_leadership();
    loop {
        let is_leader = leadership.borrow_and_update().is_leader;
        let has_step = next_step.borrow_and_update().is_some();
        if !is_leader || !has_step {
            let changed = tokio::select! {
                changed = next_step.changed() => changed,
                changed = leadership.changed() => changed,
            };
            if changed.is_err() {
                return;
            }
            continue;
        }
        if let Err(error) = modules.continue_migration().await {
            tracing::debug!(%error, "a migration step was not applied");
            node.driver.sleep(RETRY_PAUSE).await;
        }
    }
}
