//! Decides whether this node is healthy. Metrics, `/readyz`, the status and the log all show this one verdict.
//!
//! Raft remembers a leader until it elects the next one, which never happens without a majority. So the verdict does
//! not trust that leader, and relies only on recent contact with other nodes.
//!
//! [`missing_vote`] is a further check that only `/readyz` makes. `read_index.rs` proves that the node's data is
//! current, and `reporting.rs` is the task that publishes the verdict.
//!
//! # Invariants
//!
//! - A follower catches up, or says that it is unhealthy. A stream without progress is replaced
//!   (`host/raft/src/network/stalls.rs`).
//! - A leader commits, or says that it is unhealthy (`stalls.rs`).
//! - A snapshot for an operator is confirmed like a query, unless the operator accepts a stale one.

mod read_index;
mod reporting;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use quorate_admin_api::Health;
use quorate_core::query;
use quorate_raft::types::NodeId;
use quorate_runtime::drive::Instant;
use quorate_storage::lost_file::LostFile;
use tokio::sync::watch;

use crate::context::NodeContext;
use crate::stalls::{self, Activity, Stall};
use crate::tasks::members::NOBODY;
pub(crate) use read_index::{catch_up, prove_current, shared_rounds};
pub(crate) use reporting::report;

/// Observations that background tasks record for the verdict and the status.
#[derive(Debug, Default)]
pub(crate) struct HealthSigns {
    /// The members that answered when this node last asked all of them.
    pub(crate) reached: Mutex<BTreeSet<NodeId>>,
    /// The reason why this node belongs to no cluster yet.
    pub(crate) obstacle: Mutex<Option<String>>,
    /// The seats (stable positions in the cluster) that no operator has opened, each with the last time at which a new
    /// node asked this leader for it.
    /// A node with an empty data directory can join only at an open seat (`tasks/members/seats.rs`).
    pub(crate) closed_seats: Mutex<BTreeMap<u64, Instant>>,
    /// The cluster has as many sessions as its limit allows.
    pub(crate) has_sessions_max: AtomicBool,
    /// Set once the node has lacked a majority for a while. The HTTP API then refuses requests with this message.
    pub(crate) lost_majority: watch::Sender<Option<String>>,
    /// Set while members of a release that is too old answer. The message names them.
    pub(crate) old_members: watch::Sender<Option<String>>,
}

/// The health of this node at one moment.
#[derive(Debug)]
pub(crate) struct Verdict {
    /// The leader, if this node is part of a cluster that can serve.
    pub(crate) leader: Option<NodeId>,
    /// `None` if the node is healthy.
    pub(crate) problem: Option<Problem>,
    voters: VoterCount,
}

/// The reason why a node is unhealthy. If several apply, the verdict has the first one.
#[derive(Debug)]
pub(crate) enum Problem {
    /// The node has failed, but keeps running, so that an operator can save its data.
    FileLost(LostFile),
    /// The node has had a fatal error, and is stopping.
    Failed,
    NoCluster {
        obstacle: Option<String>,
    },
    /// Has the message of [`HealthSigns::old_members`].
    OldMembers(String),
    NoMajority(VoterCount),
    NoLeader(VoterCount),
    /// A consistency check has found a difference.
    DataDiffers,
    /// The node is in contact with a majority, but its work does not move.
    Stalled(Stall),
    /// The node applies no entry until this work has ended.
    Occupied(Activity),
    /// The node refuses new clients at this limit. It still leads or follows.
    AtLimit(ClientLimit),
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct VoterCount {
    /// Includes this node, if it is a voter.
    answering: usize,
    all: usize,
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum ClientLimit {
    Connections,
    Sessions,
}

/// Returns the health of this node now. If the node has a majority, also clears [`HealthSigns::lost_majority`].
///
/// A leader is healthy if a majority has acknowledged it within the longest election timeout. A follower must have
/// heard the leader within that time. That alone is not enough, because a leader that has lost its majority keeps
/// sending heartbeats. So a follower must also reach a majority itself.
pub(crate) fn verdict(node: &NodeContext) -> Verdict {
    let leader = node.consensus.recent_leader(node.settings.timing.election_max);
    let answering = answering_members(node, leader);
    let voters = node.consensus.status().voters;
    let all_voters = voters.all();
    let count = VoterCount {
        answering: all_voters.intersection(&answering).count(),
        all: all_voters.len(),
    };
    let has_majority = voters.is_quorum(|voter| answering.contains(voter));
    if has_majority {
        // The HTTP API refuses requests while `lost_majority` is set. The task `report` clears it too, but only in its
        // next round. A node that reports itself ready must accept requests at once.
        node.health_signs.lost_majority.send_if_modified(|message| message.take().is_some());
    }

    let cannot_serve = |problem| Verdict { leader: None, problem: Some(problem), voters: count };
    if let Some(lost) = node.lost_file() {
        return cannot_serve(Problem::FileLost(lost));
    }
    if node.failure.get().is_some() {
        return cannot_serve(Problem::Failed);
    }
    if voters.is_empty() {
        let obstacle = node.health_signs.obstacle.lock().clone();
        return cannot_serve(Problem::NoCluster { obstacle });
    }
    if let Some(message) = node.health_signs.old_members.borrow().clone() {
        return cannot_serve(Problem::OldMembers(message));
    }
    if !has_majority {
        return cannot_serve(Problem::NoMajority(count));
    }
    if leader.is_none() {
        return cannot_serve(Problem::NoLeader(count));
    }
    if node.apply_status.consistency_checks().forbids_serving() {
        return cannot_serve(Problem::DataDiffers);
    }

    // The cluster can serve, so the verdict names the leader even if this node has a problem.
    let problem = node
        .stalls
        .current()
        .map(Problem::Stalled)
        .or_else(|| stalls::activity(node).map(Problem::Occupied))
        .or_else(|| reached_client_limit(node).map(Problem::AtLimit));
    Verdict { leader, problem, voters: count }
}

/// Returns this node, and the members with which it has had recent contact.
fn answering_members(node: &NodeContext, recent_leader: Option<NodeId>) -> BTreeSet<NodeId> {
    let mut answering = if node.consensus.leadership().is_leader {
        node.consensus.answering(node.settings.timing.election_max)
    } else {
        node.health_signs.reached.lock().clone()
    };
    answering.insert(node.id());
    if let Some(leader) = recent_leader {
        answering.insert(leader);
    }
    answering
}

/// Returns the limit because of which this node refuses new clients, if there is one.
fn reached_client_limit(node: &NodeContext) -> Option<ClientLimit> {
    if node.client_socket.is_full() {
        return Some(ClientLimit::Connections);
    }
    let has_sessions_max = node.health_signs.has_sessions_max.load(Ordering::Relaxed);
    // Only the leader creates sessions, so only the leader refuses clients at this limit.
    if has_sessions_max && node.consensus.leadership().is_leader {
        return Some(ClientLimit::Sessions);
    }
    None
}

/// Returns the reason if this node should have a vote, but has none. `/readyz` then fails, because no other voter may
/// be stopped until this node has its vote.
///
/// A node needs no vote if the membership plan lists it as replacing nobody, because it may be a spare learner.
pub(crate) fn missing_vote(node: &NodeContext) -> Option<String> {
    let voters = node.consensus.status().voters;
    // During a change of the voters (joint consensus), `contains` is true for both the old and the new ones. So in
    // that case, go on and consult the membership plan.
    if voters.contains(node.id()) && !voters.is_joint() {
        return None;
    }
    let plan = query::membership_plan(&*node.state.view()).ok().flatten();
    let planned = plan.as_ref().and_then(|plan| plan.members.get(&node.id()));
    match planned.map(|planned| planned.replaces) {
        Some(NOBODY) => None,
        Some(former) => Some(format!("the node replaces node {former}, and has no vote yet")),
        None => Some("the node has no vote".to_owned()),
    }
}

impl From<Verdict> for Health {
    fn from(verdict: Verdict) -> Self {
        let obstacle = match &verdict.problem {
            Some(Problem::NoCluster { obstacle }) => obstacle.clone(),
            _ => None,
        };
        Self {
            leader: verdict.leader,
            problem: verdict.problem.map(|problem| problem.to_string()),
            obstacle,
            voters: verdict.voters.all,
            voters_answering: verdict.voters.answering,
        }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::FileLost(lost) => lost.fmt(f),
            Self::Failed => f.write_str("the node has failed"),
            Self::NoCluster { obstacle: None } => {
                f.write_str("the node is not part of a cluster yet")
            }
            Self::NoCluster { obstacle: Some(obstacle) } => {
                write!(f, "the node is not part of a cluster yet: {obstacle}")
            }
            Self::OldMembers(message) => f.write_str(message),
            Self::NoMajority(count) => write!(f, "no majority: {count}"),
            Self::NoLeader(count) => write!(f, "no contact with a leader, although {count}"),
            Self::DataDiffers => f.write_str("the data of the nodes differs"),
            Self::Stalled(stall) => stall.fmt(f),
            Self::Occupied(activity) => activity.fmt(f),
            Self::AtLimit(ClientLimit::Connections) => f.write_str(
                "new clients are refused: the client port has `gateway.connections-max` connections",
            ),
            Self::AtLimit(ClientLimit::Sessions) => {
                f.write_str("new clients are refused: the cluster has `sessions-max` sessions")
            }
        }
    }
}

impl fmt::Display for VoterCount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {} voters answer", self.answering, self.all)
    }
}
