//! Raises the feature levels of the cluster after an upgrade of all nodes (docs/reference/compatibility.md).
//!
//! A *feature level* is the version of the behaviour that all nodes share. There are two: `core` for the state machine,
//! and `engine` for WebAssembly.
//!
//! This file also asks members for their levels on behalf of others: for a new leader's gateway, before a node gets a
//! vote, and to tell an operator which members are too old.
//!
//! # Members that are too old
//!
//! A node does not serve while a member answers that it lacks [`levels::COMMON`]. The level then stays, so the node can
//! still go back to its earlier release.
//!
//! A silent member may be down for good, so it does not keep the leader from raising the level. If that member returns
//! with a release that is too old, it stops at the entry that has raised the level. The leader goes on only with a
//! majority that is known to support the level, so such a stop never costs the majority.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use quorate_core::entry::Operation;
use quorate_core::records::FeatureLevels;
use quorate_core::state::Fault;
use quorate_core::{levels, query};
use quorate_gateway::MemberLevels;
use quorate_raft::network::PeerError;
use quorate_raft::network::announced::AnnouncedAddresses;
use quorate_raft::network::peer_client::ask_levels;
use quorate_raft::types::{Member, NodeId};

use crate::context::NodeContext;

/// Pause between two attempts.
const PAUSE: Duration = Duration::from_millis(500);
/// Pause between two attempts while a new leader takes over. It is short, because clients are waiting.
const TAKEOVER_PAUSE: Duration = Duration::from_millis(50);
/// Time for the answer of a member. A new leader also waits this long for a member that is down.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(2);

/// The reason why a member is not known to support the levels of the cluster.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LevelError {
    #[error("node {node}: {error}")]
    Unanswered { node: NodeId, error: PeerError },
    #[error("node {node} has an older release than the cluster: upgrade it")]
    OlderRelease { node: NodeId },
    #[error(transparent)]
    Fault(#[from] Fault),
}

/// While this node leads, raises the feature levels to those that all members support.
#[derive(Debug, Clone)]
pub(crate) struct LevelUpgrader {
    pub(crate) node: NodeContext,
    pub(crate) announced: AnnouncedAddresses,
}

impl LevelUpgrader {
    pub(crate) async fn run(self) {
        loop {
            if let Err(fault) = self.round().await {
                return self.node.failure.set(fault);
            }
        }
    }

    async fn round(&self) -> Result<(), Fault> {
        find_old_members(&self.node, &self.announced).await?;
        self.node.driver.sleep(PAUSE).await;
        self.raise_levels().await
    }

    /// Makes one attempt to raise the levels. Every member must answer.
    async fn raise_levels(&self) -> Result<(), Fault> {
        if !self.node.consensus.leadership().is_leader {
            return Ok(());
        }
        // If the data of the nodes differs, the new release may be the cause. Then keep the levels, so that operators
        // can still downgrade.
        if self.node.apply_status.consistency_checks().forbids_serving() {
            return Ok(());
        }
        // The disk is nearly full, and this entry can wait.
        if self.node.reserve.is_low() {
            return Ok(());
        }
        let own = query::supported_levels(&*self.node.modules);
        let current = query::levels(&*self.node.state.view())?;
        // The first raise, to at least `levels::COMMON`, is not the job of this task. The gateway of a new leader makes
        // it before it serves clients.
        let is_left_to_gateway = current.core < levels::COMMON;
        let supports_higher_levels = higher_levels(current, [own]).is_some();
        if is_left_to_gateway || !supports_higher_levels {
            return Ok(());
        }
        let members = self.node.consensus.members();
        let supported = match ask(&self.node, &self.announced, &members).await {
            Ok(supported) => supported,
            Err(reason) => {
                tracing::debug!(%reason, "levels are not raised: a node does not answer");
                return Ok(());
            }
        };
        // If the members have changed meanwhile, a new one may not have been asked.
        if self.node.consensus.members() != members {
            return Ok(());
        }
        let Some(next) = higher_levels(current, supported) else {
            tracing::debug!(?current, "levels are not raised: a node has an older release");
            return Ok(());
        };
        match self.node.consensus.propose_operation(Operation::RaiseLevels(next)).await {
            Ok(_) => tracing::info!(?next, "raised the feature levels"),
            Err(error) => tracing::debug!(%error, "levels are not raised"),
        }
        Ok(())
    }
}

impl MemberLevels for LevelUpgrader {
    fn shared_core_level(&self) -> BoxFuture<'_, Option<u32>> {
        let Self { node, announced } = self;
        Box::pin(async move {
            let deadline = node.driver.now() + ANSWER_TIME_MAX;
            loop {
                let membership = node.consensus.membership();
                let answers = core_levels(node, announced, &membership.members).await;
                let lowest = answers.values().copied().min()?;
                if lowest < levels::COMMON {
                    node.driver.sleep(PAUSE).await;
                    return None;
                }
                if answers.len() == membership.members.len() {
                    return Some(lowest);
                }
                if node.driver.now() >= deadline {
                    let has_majority =
                        membership.voters.is_quorum(|voter| answers.contains_key(voter));
                    // A silent member may have the last release.
                    return if has_majority { Some(levels::COMMON) } else { None };
                }
                // A member of a new cluster may answer only after it has heard from the leader.
                node.driver.sleep(TAKEOVER_PAUSE).await;
            }
        })
    }
}

/// Looks for members that are too old, and updates [`HealthSigns::old_members`](crate::health::HealthSigns).
pub(crate) async fn find_old_members(
    node: &NodeContext,
    announced: &AnnouncedAddresses,
) -> Result<(), Fault> {
    let mut names = Vec::new();
    // At a higher level, such a member stops by itself.
    if query::levels(&*node.state.view())?.core < levels::COMMON {
        let answers = core_levels(node, announced, &node.consensus.members()).await;
        let too_old = answers.iter().filter(|(_, level)| **level < levels::COMMON);
        names.extend(too_old.map(|(id, _)| format!("node {id}")));
    }
    let problem = if names.is_empty() {
        None
    } else {
        Some(format!(
            "this node does not serve beside a release before {}: {}. Upgrade or stop each such node, or put \
             the earlier release back on this one",
            levels::COMMON_RELEASE,
            names.join(", ")
        ))
    };
    node.health_signs.old_members.send_replace(problem);
    Ok(())
}

/// Checks that nodes support the levels of the cluster. A node that does not would stop soon after it got
/// a vote.
pub(crate) async fn check_supported(
    node: &NodeContext,
    announced: &AnnouncedAddresses,
    members: &BTreeMap<NodeId, Member>,
) -> Result<(), LevelError> {
    let current = query::levels(&*node.state.view())?;
    let supported = ask(node, announced, members).await?;
    let is_older =
        |levels: &FeatureLevels| levels.core < current.core || levels.engine < current.engine;
    match members.keys().zip(supported).find(|(_, levels)| is_older(levels)) {
        Some((id, _)) => Err(LevelError::OlderRelease { node: *id }),
        None => Ok(()),
    }
}

/// Returns a sentence for each member that keeps the cluster below the core level `level`.
pub(crate) async fn older_members(
    node: &NodeContext,
    announced: &AnnouncedAddresses,
    level: u32,
) -> Vec<String> {
    let reasons =
        node.consensus.members().into_iter().map(async |(id, member)| {
            match ask_member(node, announced, id, &member).await {
                Ok(supported) if supported.core >= level => None,
                Ok(_) => Some(format!("node {id} has an older release")),
                Err(error) => Some(error.to_string()),
            }
        });
    join_all(reasons).await.into_iter().flatten().collect()
}

/// Returns the levels that each member supports. Fails if one does not answer.
async fn ask(
    node: &NodeContext,
    announced: &AnnouncedAddresses,
    members: &BTreeMap<NodeId, Member>,
) -> Result<Vec<FeatureLevels>, LevelError> {
    let answers = members.iter().map(|(id, member)| ask_member(node, announced, *id, member));
    join_all(answers).await.into_iter().collect()
}

/// Returns the core level of each member that answers.
async fn core_levels(
    node: &NodeContext,
    announced: &AnnouncedAddresses,
    members: &BTreeMap<NodeId, Member>,
) -> BTreeMap<NodeId, u32> {
    let answers = members.iter().map(async |(id, member)| {
        let supported = ask_member(node, announced, *id, member).await.ok()?;
        Some((*id, supported.core))
    });
    join_all(answers).await.into_iter().flatten().collect()
}

async fn ask_member(
    node: &NodeContext,
    announced: &AnnouncedAddresses,
    id: NodeId,
    member: &Member,
) -> Result<FeatureLevels, LevelError> {
    let NodeContext { driver, local_node, transport, .. } = node;
    if id == node.id() {
        return Ok(query::supported_levels(&*node.modules));
    }
    // The membership may not have the newest addresses yet.
    let member = announced.newest(id, member);
    let answer = tokio::select! {
        biased;
        answer = ask_levels(local_node, &**transport, id, &member) => answer,
        () = driver.sleep(ANSWER_TIME_MAX) => Err(PeerError::Late),
    };
    answer.map_err(|error| LevelError::Unanswered { node: id, error })
}

/// Returns the highest levels that all members support, but never less than `current`. `supported` has an item for each
/// member. Returns `None` if neither level would rise.
fn higher_levels(
    current: FeatureLevels,
    supported: impl IntoIterator<Item = FeatureLevels>,
) -> Option<FeatureLevels> {
    let common = supported.into_iter().reduce(|a, b| FeatureLevels {
        core: a.core.min(b.core),
        engine: a.engine.min(b.engine),
    })?;
    let next = FeatureLevels {
        core: common.core.max(current.core),
        engine: common.engine.max(current.engine),
    };
    if next == current { None } else { Some(next) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels_rise_to_those_of_all_voters_and_never_fall() {
        let at = |core, engine| FeatureLevels { core, engine };
        // The levels of the cluster, those that each member supports, and the expected new levels.
        for (current, supported, next) in [
            (at(1, 1), vec![at(1, 1), at(1, 1)], None),
            (at(1, 1), vec![at(2, 3), at(2, 2)], Some(at(2, 2))),
            (at(1, 1), vec![at(2, 1), at(1, 2)], None),
            (at(1, 1), vec![at(2, 1), at(3, 5)], Some(at(2, 1))),
            // A voter does not support the current levels. It has stopped, or will stop.
            (at(2, 2), vec![at(1, 3), at(3, 3)], Some(at(2, 3))),
            (at(2, 2), vec![at(1, 1)], None),
            (at(1, 1), vec![], None),
        ] {
            assert_eq!(
                higher_levels(current, supported.clone()),
                next,
                "{current:?} {supported:?}"
            );
        }
    }
}
