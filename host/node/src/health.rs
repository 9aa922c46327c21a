//! The verdict on the health of this node. Metrics, `/readyz`, the status and the log all show it.
//!
//! Raft remembers a leader until it elects the next one, which never happens without a majority. So the
//! verdict comes only from recent contact.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_admin_api::Health;
use quorate_core::query;
use quorate_raft::NotLeader;
use quorate_raft::network::other_cluster::Sighting;
use quorate_raft::network::peer_client::ask_read_index;
use quorate_raft::types::NodeId;
use quorate_runtime::drive::Instant;
use tokio::sync::watch;

use crate::context::NodeContext;

/// Pause between two updates of the metrics.
const UPDATE_PAUSE: Duration = Duration::from_millis(200);
/// Interval of the warnings while a problem lasts.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// Time for a majority to confirm the leader, and for this node to apply what the leader had committed.
const CATCH_UP_TIME_MAX: Duration = Duration::from_secs(3);
const CATCH_UP_STEP: Duration = Duration::from_millis(10);

/// Time without a majority after which requests no longer wait for one. An election, or the restart of a
/// node, takes less. Longer election timeouts extend it.
const MAJORITY_WAIT_MIN: Duration = Duration::from_secs(5);
/// A node is unhealthy if it lacks committed entries, and has applied none for this long.
const STANDSTILL_MAX: Duration = Duration::from_secs(5);
pub(crate) const NO_MAJORITY: &str = "no majority";

/// Findings of background tasks about the health of this node.
#[derive(Debug, Default)]
pub(crate) struct HealthSigns {
    /// The members that answered when this node last asked all of them.
    pub(crate) reached: Mutex<BTreeSet<NodeId>>,
    /// The reason why this node belongs to no cluster yet.
    pub(crate) obstacle: Mutex<Option<String>>,
    /// The last time at which a node asked this leader for each seat that is not open.
    pub(crate) closed_seats: Mutex<BTreeMap<u64, Instant>>,
    /// The cluster has as many sessions as its limit allows.
    pub(crate) has_sessions_max: AtomicBool,
    /// The problem of the verdict, if the node has lacked a majority for a while.
    pub(crate) lost_majority: watch::Sender<Option<String>>,
}

/// A leader is healthy if a majority has acknowledged it within the longest election timeout. Another node
/// must have heard the leader in this time. It must also reach a majority, because a leader without one
/// goes on sending heartbeats.
pub(crate) fn verdict(node: &NodeContext) -> Health {
    let consensus = &node.consensus;
    let age_max = node.settings.timing.election_max;
    let leader = consensus.recent_leader(age_max);
    let mut answering = if consensus.leadership().is_leader {
        consensus.answering(age_max)
    } else {
        node.health_signs.reached.lock().clone()
    };
    answering.extend(leader.into_iter().chain([node.id()]));
    let voters = consensus.status().voters;
    let all = voters.all();
    let voters_answering = all.intersection(&answering).count();
    let count = format!("{voters_answering} of {} voters answer", all.len());
    let has_majority = voters.is_quorum(|voter| answering.contains(voter));
    if has_majority {
        // A node that has said "ready" must not go on refusing requests until the next report.
        node.health_signs.lost_majority.send_if_modified(|problem| problem.take().is_some());
    }

    let problem = if node.failure.get().is_some() {
        Some("the node has failed".to_owned())
    } else if voters.is_empty() {
        let obstacle = node.health_signs.obstacle.lock().clone();
        let obstacle = obstacle.map_or_else(String::new, |obstacle| format!(": {obstacle}"));
        Some(format!("{}{obstacle}", Health::NO_CLUSTER))
    } else if !has_majority {
        Some(format!("{NO_MAJORITY}: {count}"))
    } else if leader.is_none() {
        Some(format!("no contact with a leader, although {count}"))
    } else if node.apply_status.consistency_checks().forbids_serving() {
        Some("the data of the nodes differs".to_owned())
    } else {
        None
    };
    let leader = leader.filter(|_| problem.is_none());
    let problem = problem.or_else(|| standstill(node));
    let problem = problem.or_else(|| refusal_of_clients(node).map(str::to_owned));
    Health { leader, problem, voters: all.len(), voters_answering }
}

/// Returns the problem of a follower that hears its leader, but does not catch up.
fn standstill(node: &NodeContext) -> Option<String> {
    if node.apply_status.standstill(node.driver.now()) < STANDSTILL_MAX {
        return None;
    }
    let seconds = STANDSTILL_MAX.as_secs();
    Some(format!("the node lacks committed entries, and has applied none for {seconds} s"))
}

/// Returns the limit at which this node refuses new clients. It still leads or follows then.
fn refusal_of_clients(node: &NodeContext) -> Option<&'static str> {
    if node.client_socket.is_full() {
        return Some(
            "new clients are refused: the client port has `gateway.connections-max` connections",
        );
    }
    let has_sessions_max = node.health_signs.has_sessions_max.load(Ordering::Relaxed);
    (has_sessions_max && node.consensus.leadership().is_leader)
        .then_some("new clients are refused: the cluster has `sessions-max` sessions")
}

/// Returns the reason if this node lacks a vote that it should have. Until it has the vote, no other voter
/// may be stopped. A spare node needs none.
pub(crate) fn missing_vote(node: &NodeContext) -> Option<String> {
    let voters = node.consensus.status().voters;
    if voters.contains(node.id()) && !voters.is_joint() {
        return None;
    }
    let plan = query::membership_plan(&*node.state.view()).ok().flatten();
    match plan.and_then(|plan| Some(plan.members.get(&node.id())?.replaces)) {
        Some(0) => None,
        Some(former) => Some(format!("the node replaces node {former}, and has no vote yet")),
        None => Some("the node has no vote".to_owned()),
    }
}

/// Waits until this node has applied every command that was acknowledged before the call, as a query does.
///
/// # Errors
/// If no majority confirms a leader, or this node is too far behind. Names the leader if it is another node.
pub(crate) async fn catch_up(node: &NodeContext) -> Result<(), NotLeader> {
    let NodeContext { consensus, driver, state, local_node, transport, .. } = node;
    let unconfirmed = || NotLeader { leader: None, admin: None };
    let leader = verdict(node).leader.ok_or_else(unconfirmed)?;
    let caught_up = async {
        if leader == node.id() {
            return consensus.read_index().await.ok();
        }
        let member = consensus.members().remove(&leader)?;
        let index = ask_read_index(local_node, &**transport, leader, &member).await.ok()?;
        while state.applied().is_none_or(|applied| applied.index < index) {
            driver.sleep(CATCH_UP_STEP).await;
        }
        Some(())
    };
    let caught_up = tokio::select! {
        caught_up = caught_up => caught_up,
        () = driver.sleep(CATCH_UP_TIME_MAX) => None,
    };
    caught_up.ok_or_else(|| consensus.not_leader())
}

/// Shows the verdict in the metrics and in the log, and passes it to the HTTP API. Never waits for the disk.
pub(crate) async fn report(node: NodeContext) {
    let (mut last, mut since, mut warned_at) = (None, node.driver.now(), None);
    let majority_wait = MAJORITY_WAIT_MIN.max(2 * node.settings.timing.election_max);
    let mut majority_seen_at = since;
    loop {
        let (health, now) = (verdict(&node), node.driver.now());
        update_metrics(&node, &health);
        let Health { leader, problem, voters, voters_answering } = health;
        let no_majority = problem.clone().filter(|problem| problem.starts_with(NO_MAJORITY));
        if no_majority.is_none() {
            majority_seen_at = now;
        }
        let is_lost = now.saturating_duration_since(majority_seen_at) >= majority_wait;
        node.health_signs.lost_majority.send_replace(no_majority.filter(|_| is_lost));
        let count = format!("{voters_answering} of {voters} voters answer");
        let lacks_voter = leader == Some(node.id()) && voters_answering < voters;
        let warning = problem.or_else(|| lacks_voter.then(|| format!("only {count}")));
        if warning != last {
            (last, since) = (warning, now);
        }
        match &last {
            // An election or a restart is no reason for a warning.
            Some(_) if now.saturating_duration_since(since) < node.settings.timing.election_max => {
            }
            Some(warning) => {
                let is_due =
                    |at| at < since || now.saturating_duration_since(at) >= WARNING_INTERVAL;
                if warned_at.is_none_or(is_due) {
                    tracing::warn!("{warning}; see `quorate explain cluster-unhealthy`");
                    warned_at = Some(now);
                }
            }
            None if warned_at.take().is_some() => tracing::info!("healthy again: {count}"),
            None => {}
        }
        node.driver.sleep(UPDATE_PAUSE).await;
    }
}

fn update_metrics(node: &NodeContext, health: &Health) {
    let metrics = &node.metrics;
    metrics.has_leader.set(health.leader.is_some().into());
    metrics.is_leader.set((health.leader == Some(node.id())).into());
    metrics.voters.set(health.voters as i64);
    metrics.voters_answering.set(health.voters_answering as i64);
    // The cluster calls the former self of a wiped seat until the seat has healed.
    let is_healing = |it: &Sighting| {
        node.settings.seat.is_some() && matches!(it, Sighting::CalledWithoutData { .. })
    };
    let sighting = node.other_cluster.recent(node.driver.now());
    metrics.other_cluster.set(sighting.is_some_and(|it| !is_healing(&it)).into());
    metrics.refuses_clients.set(refusal_of_clients(node).is_some().into());
    metrics.disk_low.set(node.reserve.is_low().into());
}
