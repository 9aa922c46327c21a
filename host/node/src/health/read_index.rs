//! Raft's ReadIndex on any node: proves that the node's data is current, whether it leads or follows.
//!
//! Operators and `/readyz` get a ReadIndex of their own. The readers of the HTTP API share [rounds](ReadIndex).

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use quorate_core::{levels, query};
use quorate_gateway::GatewayHandle;
use quorate_gateway::read_index::ReadIndex;
use quorate_raft::NotLeader;
use quorate_raft::network::peer_client::{TimedRead, ask_read_index, ask_time, ask_timed_read};
use quorate_raft::network::{LinkError, PeerError};
use quorate_raft::types::{Member, NodeId};
use tokio::time::{timeout, timeout_at};

use super::verdict;
use crate::context::NodeContext;

/// Time for a majority to confirm the leader, and for this node to apply what the leader had committed.
const CATCH_UP_TIME_MAX: Duration = Duration::from_secs(3);
/// Time for the leader to answer a round.
const ROUND_TIME_MAX: Duration = Duration::from_secs(5);
/// Time for a leader of release 0.2.0 to tell its clock. After that, the round goes on with the last reading.
const CLOCK_TIME_MAX: Duration = Duration::from_secs(1);

/// The reason why a node cannot show that its data is current.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NotCurrent {
    #[error("the cluster has no leader")]
    NoLeader,
    #[error("the node has failed, or its data may be wrong")]
    Failed,
    #[error("no majority confirms the leader")]
    Unconfirmed,
    #[error("the node cannot ask its leader, node {leader}, for the newest commit: {error}")]
    Unanswered { leader: NodeId, error: PeerError },
    #[error("the node has not caught up with its leader")]
    Behind,
}

/// Waits until this node has applied every command that was acknowledged before the call, as a query does.
///
/// # Errors
/// If no majority confirms a leader, or this node is too far behind. Names the leader if it is another node.
pub(crate) async fn catch_up(node: &NodeContext) -> Result<(), NotLeader> {
    if verdict(node).leader.is_none() {
        return Err(NotLeader { leader: None, admin: None });
    }
    prove_current(node).await.map_err(|_| node.consensus.not_leader())
}

/// Like [`catch_up`], but returns the cause of a failure.
pub(crate) async fn prove_current(node: &NodeContext) -> Result<(), NotCurrent> {
    let NodeContext { consensus, apply_status, local_node, transport, driver, .. } = node;
    let leader = verdict(node).leader.ok_or(NotCurrent::Unconfirmed)?;
    let deadline = driver.now() + CATCH_UP_TIME_MAX;
    if leader == node.id() {
        return match timeout_at(deadline, consensus.read_index()).await {
            Ok(Ok(_)) => Ok(()),
            _ => Err(NotCurrent::Unconfirmed),
        };
    }
    let member = consensus.members().remove(&leader).ok_or(NotCurrent::Unconfirmed)?;
    let asked =
        timeout_at(deadline, ask_read_index(local_node, &**transport, leader, &member)).await;
    let asked = asked.unwrap_or_else(|_| Err(LinkError::Timeout { address: member.raft }.into()));
    let read_index = asked.map_err(|error| NotCurrent::Unanswered { leader, error })?;
    timeout_at(deadline, apply_status.wait_for(read_index)).await.map_err(|_| NotCurrent::Behind)
}

/// Returns the rounds that the readers of this node share, and the task that runs them.
pub(crate) fn shared_rounds(
    node: NodeContext,
    gateway: GatewayHandle,
) -> (ReadIndex, BoxFuture<'static, ()>) {
    let driver = node.driver.clone();
    let apply_status = Arc::clone(&node.apply_status);
    let rounds = Arc::new(Rounds { node, gateway });
    let ask_leader = move || -> BoxFuture<'static, Result<u64, String>> {
        let rounds = Arc::clone(&rounds);
        Box::pin(async move { rounds.run().await.map_err(|error| error.to_string()) })
    };
    ReadIndex::new(driver, apply_status, Box::new(ask_leader))
}

struct Rounds {
    node: NodeContext,
    gateway: GatewayHandle,
}

impl Rounds {
    /// Returns an index that includes all acknowledged commands. This node then also knows the replicated time.
    async fn run(&self) -> Result<u64, NotCurrent> {
        let NodeContext { consensus, apply_status, failure, settings, .. } = &self.node;
        if failure.get().is_some() || apply_status.consistency_checks().forbids_serving() {
            return Err(NotCurrent::Failed);
        }
        let leader = consensus.recent_leader(settings.timing.election_max);
        let leader = leader.ok_or(NotCurrent::NoLeader)?;
        if leader == self.node.id() {
            return self.confirm_own_leadership().await;
        }
        let member = consensus.members().remove(&leader).ok_or(NotCurrent::NoLeader)?;
        let mut leadership = consensus.watch_leadership();
        tokio::select! {
            biased;
            asked = timeout(ROUND_TIME_MAX, self.ask(leader, &member)) => {
                let asked = asked.unwrap_or(Err(PeerError::Late));
                asked.map_err(|error| NotCurrent::Unanswered { leader, error })
            }
            _ = leadership.wait_for(|now| now.leader != Some(leader)) => Err(NotCurrent::NoLeader),
        }
    }

    async fn confirm_own_leadership(&self) -> Result<u64, NotCurrent> {
        // A new leader sets its clock just before it begins to serve.
        if !self.gateway.is_serving() {
            return Err(NotCurrent::NoLeader);
        }
        if self.node.consensus.read_index().await.is_err() {
            self.node.metrics.read_indexes_failed.inc();
            return Err(NotCurrent::Unconfirmed);
        }
        let applied = *self.node.apply_status.applied().borrow();
        Ok(applied)
    }

    async fn ask(&self, leader: NodeId, member: &Member) -> Result<u64, PeerError> {
        let NodeContext { state, apply_status, local_node, transport, driver, .. } = &self.node;
        let is_call_known =
            query::levels(&*state.view()).is_ok_and(|reached| reached.core >= levels::TIMED_READS);
        if !is_call_known {
            let asking = ask_read_index(local_node, &**transport, leader, member);
            let (index, ()) = tokio::join!(asking, self.learn_time(leader, member));
            return index;
        }
        let asked_at = driver.now();
        let TimedRead { index, time_us } =
            ask_timed_read(local_node, &**transport, leader, member).await?;
        apply_status.time().learn(time_us, asked_at, driver);
        Ok(index)
    }

    /// Asks the leader for the replicated time. Each round does, because an older reading trails the leader's clock by
    /// its time in transit, and a query could see an earlier time than the previous query saw on a different node.
    async fn learn_time(&self, leader: NodeId, member: &Member) {
        let NodeContext { apply_status, local_node, transport, driver, .. } = &self.node;
        let asked_at = driver.now();
        let asking = ask_time(local_node, &**transport, leader, member);
        if let Ok(Some(time_us)) = timeout(CLOCK_TIME_MAX, asking).await {
            apply_status.time().learn(time_us, asked_at, driver);
        }
    }
}
