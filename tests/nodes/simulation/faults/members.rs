//! Faults of the simulation that change the members of the cluster, some with a crash during the change.

use std::time::Duration;

use super::Faults;
use crate::simulation::cluster::Cluster;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Change {
    /// A node joins.
    Join,
    /// A node is killed while it joins, or soon after that.
    KillJoining,
    /// A node is dead, and a new one takes its place.
    ReplaceDead,
    /// The leader, or a random node, is killed while the voters change.
    KillLeader,
    /// A node leaves, possibly the leader.
    Remove,
    /// An operator does not want a node to lead.
    Drain,
    /// A node moves to a new address.
    MoveOne,
    /// All nodes move to new addresses at the same time.
    MoveAll,
}

/// Longest time until the voters change after a node has joined.
const CHANGE_TIME_MAX: Duration = Duration::from_secs(8);
/// A node joins in about this time.
const JOIN_MS: u64 = 60;

impl Faults {
    /// Makes the change, and then lets the cluster run for a while. `self.wait(a, b)` sleeps for a random time between
    /// `a` and `b` milliseconds.
    pub(super) async fn change_members(&mut self, change: Change, cluster: &mut Cluster) {
        let node = self.leader_or_any(cluster);
        match change {
            Change::Join => {
                self.join(None, cluster).await;
            }
            Change::KillJoining => {
                if let Some(joining) = cluster.invite(None).await {
                    let time = Duration::from_millis(self.below(JOIN_MS));
                    cluster.start_within(joining, time).await;
                    self.wait(0, 1_500).await;
                    cluster.kill(joining).await;
                }
            }
            Change::ReplaceDead => {
                cluster.kill(node).await;
                if self.join(Some(node), cluster).await {
                    let is_replaced = |cluster: &Cluster| {
                        cluster
                            .membership()
                            .is_some_and(|membership| !membership.voters.contains(node))
                    };
                    if wait_until(cluster, is_replaced).await {
                        self.trace.count("dead node replaced");
                    }
                }
            }
            Change::KillLeader => {
                let is_changing = |cluster: &Cluster| {
                    cluster.membership().is_some_and(|membership| membership.voters.is_joint())
                };
                if self.join(Some(node), cluster).await && wait_until(cluster, is_changing).await {
                    self.wait(0, 12).await;
                    let victim = self.leader_or_any(cluster);
                    cluster.kill(victim).await;
                }
            }
            Change::Remove => {
                // At least three nodes must remain, so a small cluster grows first.
                if cluster.planned() > 3 || self.join(None, cluster).await {
                    cluster.remove(node).await;
                }
            }
            Change::Drain => {
                cluster.set_drained(node, true);
            }
            Change::MoveOne | Change::MoveAll => {
                // If all move, leave out a node that may not know the members yet. It could not find them again.
                let mut moving = cluster.ids();
                moving.retain(|id| match change {
                    Change::MoveOne => *id == node,
                    _ => cluster.knows_members(*id),
                });
                for node in &moving {
                    cluster.kill(*node).await;
                    cluster.move_node(*node);
                }
                for node in moving {
                    cluster.start(node).await;
                }
            }
        }
        self.wait(100, 4_000).await;
    }

    /// Invites and starts a new node, which may replace an existing one. Returns true if it has joined.
    async fn join(&mut self, replaces: Option<u64>, cluster: &mut Cluster) -> bool {
        let Some(node) = cluster.invite(replaces).await else {
            self.trace.event("fault", "no node can join");
            return false;
        };
        cluster.start(node).await;
        cluster.is_running(node)
    }
}

/// Returns false if the condition does not become true in time.
async fn wait_until(cluster: &Cluster, condition: impl Fn(&Cluster) -> bool) -> bool {
    let waiting = async {
        while !condition(cluster) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(CHANGE_TIME_MAX, waiting).await.is_ok()
}
