//! Faults of the simulation that change the members of the cluster, some with a crash during the change.

use std::time::Duration;

use quorate_core::seat::seat_of;
use quorate_core::{levels, query};
use tokio::time::Instant;

use super::Faults;
use crate::simulation::cluster::Cluster;
use crate::simulation::http::AppliedCommands;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Change {
    /// A node joins in a new seat.
    Join,
    /// A node is killed while it joins, or soon after that.
    KillJoining,
    /// A node is dead, and a new host takes its seat.
    ReplaceDead,
    /// The leader, or a random node, is killed while the voters change.
    KillLeader,
    /// The leader is killed in the middle of a change of the voters, so that the next leader must finish it.
    Interrupt,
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
/// Longest time until a new node has taken its seat.
const JOIN_TIME_MAX: Duration = Duration::from_secs(10);
/// A node joins in about this many milliseconds.
const JOIN_MS: u64 = 60;

impl Faults {
    /// Makes the change, and then lets the cluster run for a while. `self.wait(a, b)` sleeps for a random time between
    /// `a` and `b` milliseconds.
    pub(super) async fn change_members(&mut self, change: Change, cluster: &mut Cluster) {
        let node = self.leader_or_any(cluster);
        match change {
            Change::Join => {
                self.join(cluster).await;
            }
            Change::KillJoining => self.kill_joining_node(cluster).await,
            Change::ReplaceDead => self.replace_dead_node(node, cluster).await,
            Change::KillLeader => self.kill_during_replacement(node, cluster).await,
            Change::Interrupt => self.interrupt_replacement(node, cluster).await,
            Change::Remove => {
                // At least three nodes must remain. So if the membership plan has only three, a node joins first.
                if cluster.planned() > 3 || self.join(cluster).await {
                    cluster.remove(node).await;
                }
            }
            Change::Drain => {
                cluster.set_drained(node, true);
            }
            Change::MoveOne => move_nodes(cluster, |_, id| id == node).await,
            // A node that does not know the members yet stays, because it could not find them again.
            Change::MoveAll => move_nodes(cluster, |cluster, id| cluster.knows_members(id)).await,
        }
        self.wait(100, 4_000).await;
    }

    /// Kills a new node while it joins, or soon afterwards.
    async fn kill_joining_node(&mut self, cluster: &mut Cluster) {
        let Some(joining) = cluster.add_seat().await else { return };
        let time_max_ms = if self.one_in(2) { JOIN_MS } else { 1_500 };
        self.wait(0, time_max_ms).await;
        // The node runs under the number of its seat until it has restarted with its id.
        cluster.lose_power_in_seat(seat_of(joining)).await;
        cluster.kill(joining).await;
    }

    /// Kills `node`, and lets a new node take its place.
    async fn replace_dead_node(&mut self, node: u64, cluster: &mut Cluster) {
        let is_replaced = |cluster: &Cluster| {
            cluster.membership().is_some_and(|membership| !membership.voters.contains(node))
        };
        if self.replace(node, cluster).await && wait_until(cluster, is_replaced).await {
            self.trace.count("dead node replaced");
        }
    }

    /// Replaces `node`, and kills the leader or a random node while the voters change.
    async fn kill_during_replacement(&mut self, node: u64, cluster: &mut Cluster) {
        // Raft's configuration is *joint* while it has both the old and the new voters.
        let is_changing = |cluster: &Cluster| {
            cluster.membership().is_some_and(|membership| membership.voters.is_joint())
        };
        if self.replace(node, cluster).await && wait_until(cluster, is_changing).await {
            self.wait(0, 12).await;
            let victim = self.leader_or_any(cluster);
            cluster.kill(victim).await;
        }
    }

    /// Replaces `node`, and kills the leader as soon as two other nodes have the joint configuration.
    async fn interrupt_replacement(&mut self, node: u64, cluster: &mut Cluster) {
        let has_spread = |cluster: &Cluster| {
            let memberships = cluster.running().map(|(_, group)| group.consensus().membership());
            memberships.filter(|membership| membership.voters.is_joint()).count() >= 3
        };
        if self.replace(node, cluster).await
            && wait_until(cluster, has_spread).await
            && let Some(leader) = cluster.leader()
        {
            cluster.kill(leader).await;
        }
    }

    /// Starts a node in a new seat, and repeats commands at it from its first moment. Returns true if it has joined.
    pub(super) async fn join(&mut self, cluster: &mut Cluster) -> bool {
        // A lower level would not recognise the repeats, which have another spelling.
        let current = cluster.running().find(|(_, group)| {
            let stored = query::levels(&*group.state().view());
            stored.is_ok_and(|stored| stored.core >= levels::REPEATS_BY_MEANING)
        });
        let commands = match current.map(|(id, _)| id) {
            Some(id) => Some(Box::pin(AppliedCommands::send(self.context.clone(), id)).await),
            None => None,
        };
        let Some(node) = cluster.add_seat().await else {
            self.trace.event("fault", "no node can join");
            return false;
        };
        let repeats = async {
            if let Some(commands) = &commands {
                commands.repeat_at(node).await;
            }
        };
        let joining = wait_for_seat(cluster, |cluster| cluster.has_joined(node));
        let (has_joined, ()) = Box::pin(futures::future::join(joining, repeats)).await;
        if has_joined {
            self.trace.count("node added in a new seat");
        }
        has_joined
    }

    /// Kills `node`, and starts a new host in its seat. Returns true if that host has taken the seat.
    async fn replace(&mut self, node: u64, cluster: &mut Cluster) -> bool {
        let seat = seat_of(node);
        let former = cluster.successor_in(seat);
        if !cluster.replace_host(node).await {
            self.trace.event("fault", "no node can be replaced");
            return false;
        }
        let is_taken = wait_for_seat(cluster, |cluster| cluster.successor_in(seat) > former).await;
        cluster.end_replacement(seat).await;
        is_taken
    }
}

/// Kills the selected nodes, and then starts them at new addresses.
async fn move_nodes(cluster: &mut Cluster, is_selected: impl Fn(&Cluster, u64) -> bool) {
    let mut moving = cluster.ids();
    moving.retain(|id| is_selected(cluster, *id));
    for node in &moving {
        cluster.kill(*node).await;
        cluster.move_node(*node);
    }
    for node in moving {
        cluster.start(node).await;
    }
    // A node that has not joined yet knows only the addresses in its configuration, so it needs the new ones.
    for node in cluster.joining() {
        cluster.kill(node).await;
        cluster.start(node).await;
    }
}

/// Lets waiting nodes take their seats, but starts no other node. Returns false if the condition does not become true
/// in time.
async fn wait_for_seat(cluster: &mut Cluster, condition: impl Fn(&Cluster) -> bool) -> bool {
    let deadline = Instant::now() + JOIN_TIME_MAX;
    while !condition(cluster) {
        if Instant::now() > deadline {
            return false;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
        Box::pin(cluster.tend_seats()).await;
    }
    true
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
