//! Refuses a request that needs a higher core level than the cluster has, and names the nodes that keep the level down.

use quorate_admin_api::ErrorCode;
use quorate_core::{levels, query};

use super::error::HttpError;
use crate::raft_group::RaftGroup;
use crate::tasks::level_upgrade::older_members;

impl RaftGroup {
    /// Fails unless the cluster has reached the core level `needed`. The error names `feature` as the reason.
    async fn require_level(&self, needed: u32, feature: &str) -> Result<(), HttpError> {
        let level = query::levels(&*self.state().view())?.core;
        if level >= needed {
            return Ok(());
        }
        let reasons = older_members(&self.node, &self.members().announced, needed).await;
        if reasons.is_empty() {
            let message = "the cluster has not raised its level after the upgrade yet";
            return Err(HttpError::unavailable(ErrorCode::Busy, message).hint("try again"));
        }
        let message = format!("all nodes must support {feature}: {}", reasons.join("; "));
        Err(HttpError::conflict(ErrorCode::NodeTooOld, message).hint("upgrade and start all nodes"))
    }

    /// Returns the code of a module, if all members have the level that it needs.
    ///
    /// # Errors
    /// A member has an older release, which would reject the module.
    pub async fn require_level_for(&self, code: Vec<u8>) -> Result<Vec<u8>, HttpError> {
        let inspect = move || (quorate_engine::needs_isolation(&code), code);
        let (needs_isolation, code) = self.node.driver.blocking(inspect).await;
        if needs_isolation {
            let feature = "isolated calls, on which this module relies";
            self.require_level(levels::ISOLATION, feature).await?;
        }
        Ok(code)
    }
}
