//! Simulates nodes that take a seat: after the loss of a disk, on a host that replaces a dead one, or in a new seat.
//!
//! A seat is a stable number in the configuration. The id modulo 1,000 is the seat, so node 1002 may succeed node 2.
//!
//! A wiped node goes through three states. First it *waits*: it runs with an empty disk, under the number of its seat,
//! and is in `Cluster::waiting`. Then the leader *admits* it, and it stores its new id. [`Cluster::tend_seats`] notices
//! that, and restarts it as an ordinary node in `Cluster::nodes`, as `quorate serve` would. It can lose power at any of
//! these points.
//!
//! A new seat whose number is still unused as an id needs no restart. Its node is in `Cluster::nodes` from the start.
//!
//! The *plan* is the replicated list of the members that the operator wants. The *trace* lists the events of a run, and
//! a *violation* in it fails the run.

use std::collections::BTreeMap;

use futures::FutureExt as _;
use quorate_core::records::MembershipPlan;
use quorate_core::seat::seat_of;
use quorate_node::id_in_seat;
use quorate_storage::memory_disk::{Fault, MemoryDisk};
use rand_core::Rng as _;

use super::{Cluster, KEEP_WRITE, Node};
use crate::memory::{Host, start};
use crate::simulation::trace::Party;

/// Limit on the hosts of a run, so that it stays short.
const HOSTS_MAX: u64 = 7;
/// The first of the networks that no node moves to.
const NETWORK_OF_NEW_HOSTS: u32 = 251;

/// A node with a new disk, which has no id yet.
pub(super) struct Waiting {
    node: Node,
    /// The running node, and the addresses of the peers in its configuration. `None` after a loss of power.
    running: Option<(Host, BTreeMap<u64, String>)>,
}

/// Returns true if a waiting node was neither admitted, nor has joined.
fn still_waits(host: &Host) -> bool {
    let is_admitted = host.group.formation().admitted().now_or_never().is_some();
    !is_admitted && !host.has_cluster()
}

impl Cluster {
    /// Returns the voters if there are three or more, all nodes run, and no change of the members is under way.
    /// The cluster then survives the loss of one disk.
    pub fn settled_voters(&self) -> Option<Vec<u64>> {
        let leader = self.group(self.leader()?)?;
        let plan = self.plan()?;
        let membership = leader.consensus().membership();
        let status = leader.consensus().status();
        let voters = membership.voters.newest();

        let is_committed =
            membership.is_committed && !membership.voters.is_joint() && status.has_committed;
        // One node without a vote is normal, because the cluster keeps the number of voters odd.
        let has_enough_voters = voters.len() >= 3 && membership.members.len() <= voters.len() + 1;
        // A `replaces` of 0 means that the member replaces no node.
        let is_as_planned = plan.members.values().all(|planned| planned.replaces == 0)
            && plan.members.keys().eq(membership.members.keys());
        let all_run = plan.members.keys().copied().eq(self.running().map(|(id, _)| id));
        let all_agree = self
            .running()
            .all(|(_, group)| group.consensus().membership().voters == membership.voters);
        if is_committed && has_enough_voters && is_as_planned && all_run && all_agree {
            Some(voters.into_iter().collect())
        } else {
            None
        }
    }

    /// Ends a node, and starts it with an empty disk at the same address.
    pub async fn wipe(&mut self, id: u64) {
        self.kill(id).await;
        let Some(node) = self.nodes.remove(&id) else { return };
        self.trace.event(Party::Node(id), "has lost its disk");
        self.invariants.disk_lost(id);
        let seat = seat_of(id);
        let node = Node { disk: MemoryDisk::new(), seat: Some(seat), ..node };
        self.waiting.insert(seat, Waiting { node, running: None });
        Box::pin(self.tend_seats()).await;
    }

    /// Opens a new seat, and starts a node on a new host in it. Returns the id that the node will get, or `None` if there
    /// is no plan yet, no host is left, or no leader answers.
    pub async fn add_seat(&mut self) -> Option<u64> {
        self.plan()?;
        let seat = self.host_count + 1;
        let node = self.new_host(seat)?;
        let id = self.ask_leader(async |members| members.open_seat(seat).await).await?.node_id;
        self.trace.event(Party::Node(id), format_args!("may take seat {seat}"));
        if id == seat {
            self.nodes.insert(id, node);
            self.update_good_clocks();
            self.start(id).await;
        } else {
            Box::pin(self.start_in_seat(seat, node)).await;
        }
        Some(id)
    }

    /// Kills a member, and starts a node on a new host in its seat. The member keeps its disk, and may return. Returns
    /// false, and does nothing, if the node is not a member, its seat has a waiting node, or no host is left.
    pub async fn replace_host(&mut self, id: u64) -> bool {
        let seat = seat_of(id);
        let is_member = self.running().any(|(_, group)| {
            let membership = group.consensus().membership();
            membership.is_committed && membership.members.contains_key(&id)
        });
        if !is_member || self.waiting.contains_key(&seat) {
            return false;
        }
        let Some(node) = self.new_host(seat) else { return false };
        self.kill(id).await;
        self.trace.event(Party::Node(id), "is replaced by a new host");
        self.expect_removals_in(seat);
        Box::pin(self.start_in_seat(seat, node)).await;
        true
    }

    /// Returns a node with an empty disk and an address that no node has had. `None` if no host is left.
    fn new_host(&mut self, seat: u64) -> Option<Node> {
        if self.host_count == HOSTS_MAX {
            return None;
        }
        let network = NETWORK_OF_NEW_HOSTS + (HOSTS_MAX - self.host_count) as u32;
        self.host_count += 1;
        let mut node = Node::new(seat, Some(seat), &mut self.random);
        node.raft = format!("{}:7100", start::host(seat, network));
        node.wall_offset_us += self.jumped_us;
        Some(node)
    }

    /// Allows the removal of each node in a seat. Of two hosts in one seat, the cluster keeps the one that answers.
    fn expect_removals_in(&self, seat: u64) {
        for id in self.nodes.keys().filter(|id| seat_of(**id) == seat) {
            self.invariants.expect_removal(*id);
        }
    }

    /// Ends the replacement of a host. Switches the new host off for good, unless it has taken the seat. Otherwise it
    /// would take the seat whenever a later fault silences the old one.
    pub async fn end_replacement(&mut self, seat: u64) {
        self.expect_removals_in(seat);
        if let Some((host, _)) = self.waiting.remove(&seat).and_then(|waiting| waiting.running) {
            self.trace.event(Party::Node(seat), "no longer waits for its seat");
            self.end_waiting_node(seat, host).await;
        }
    }

    /// Returns true if a node runs, and belongs to the cluster.
    pub fn has_joined(&self, id: u64) -> bool {
        self.host(id).is_some_and(Host::has_cluster)
    }

    /// Returns the running nodes of new seats that have not joined yet.
    pub fn joining(&self) -> Vec<u64> {
        let is_joining = |id: &u64| self.nodes[id].seat.is_some() && !self.has_joined(*id);
        self.hosts().map(|(id, _)| id).filter(is_joining).collect()
    }

    /// Switches off the nodes whose seat was closed before they had joined.
    pub(super) async fn switch_off_in_closed_seats(&mut self, plan: &MembershipPlan) {
        for id in self.joining() {
            if id < plan.next_node && !plan.members.contains_key(&id) {
                self.kill(id).await;
                self.nodes.remove(&id);
            }
        }
    }

    /// Returns the node that has taken a seat last.
    pub fn successor_in(&self, seat: u64) -> Option<u64> {
        self.nodes.iter().rfind(|(_, node)| node.seat == Some(seat)).map(|(id, _)| *id)
    }

    /// Returns true if the lost node `id` is replaced without an operator, because its seat has a waiting node or a
    /// successor.
    pub(super) fn heals_itself(&self, id: u64) -> bool {
        let seat = seat_of(id);
        self.waiting.contains_key(&seat) || self.successor_in(seat).is_some_and(|new| new > id)
    }

    /// Cuts the power of a waiting node, which may just be taking its seat.
    pub async fn lose_power_in_seat(&mut self, seat: u64) {
        let running = self.waiting.get_mut(&seat).and_then(|waiting| waiting.running.take());
        if let Some((host, _)) = running {
            self.trace.event(Party::Node(seat), "lost power while it waited for its seat");
            self.cut_power(&host.disk);
            self.network.remove(&host.address);
            host.switch_off().await;
        }
    }

    /// Keeps, loses or tears each write that was not synced, at random.
    fn cut_power(&mut self, disk: &MemoryDisk) {
        disk.lose_power(&mut |choices| (self.random.next_u64() % choices as u64) as usize);
    }

    /// Does what `quorate serve` does for each waiting node: starts it, and starts it again once it has an id.
    pub async fn tend_seats(&mut self) {
        for (seat, mut waiting) in std::mem::take(&mut self.waiting) {
            if let Some((host, peers)) = waiting.running.take() {
                // If the peers have moved, restart the node with their new addresses, as an operator would.
                if still_waits(&host) && peers == self.peers() {
                    waiting.running = Some((host, peers));
                    self.waiting.insert(seat, waiting);
                    continue;
                }
                self.end_waiting_node(seat, host).await;
            }
            // Boxing keeps the type of the future within the compiler's recursion limit.
            Box::pin(self.start_in_seat(seat, waiting.node)).await;
        }
    }

    /// Ends a waiting node like `kill -9`, so that its disk keeps all writes.
    async fn end_waiting_node(&self, seat: u64, host: Host) {
        // No id may be used with two disks. A node that waits for seat 2 runs under the id 2, whose disk was wiped.
        // If it has joined the cluster under that old id, `check_disk` reports a violation.
        if host.has_cluster() {
            self.invariants.check_disk(seat);
        }
        self.network.remove(&host.address);
        host.disk.lose_power(&mut |_| KEEP_WRITE);
        host.switch_off().await;
    }

    /// Starts the node of a seat: as a waiting node if its disk has no id yet, and otherwise as a member.
    async fn start_in_seat(&mut self, seat: u64, mut node: Node) {
        let id = id_in_seat(&node.disk, seat).expect("the data directory is that of the seat");
        // Until the disk has an id, `id_in_seat` returns the number of the seat.
        let has_no_id = id == seat;
        if has_no_id {
            let settings = self.settings_of(seat, &node);
            let wall_offset_us = 0;
            let (_, started) = self.start_with(settings, wall_offset_us, node.disk.clone()).await;
            let Some(Ok(host)) = started else {
                self.trace.violation(format_args!("the node of seat {seat} does not start"));
                return;
            };
            self.waiting.insert(seat, Waiting { node, running: Some((host, self.peers())) });
            return;
        }

        self.trace.event(Party::Node(id), format_args!("has taken seat {seat}"));
        self.trace.count("seat taken");
        // The former node may have had a wrong clock. The successor gets a good one. Its offset is `jumped_us`, the
        // sum of the jumps that the simulation has applied to all wall clocks together.
        node.wall_offset_us = self.jumped_us;
        let disk = node.disk.clone();
        self.nodes.insert(id, node);
        self.update_good_clocks();
        if self.random.next_u32().is_multiple_of(3) {
            self.interrupt_start(id, disk).await;
        }
        self.start(id).await;
    }

    /// Cuts the power during a node's first start under its new id, and checks that the node still knows this id.
    ///
    /// That start is risky, because the node replaces the files that it has used while it waited.
    async fn interrupt_start(&mut self, id: u64, disk: MemoryDisk) {
        // The disk fails at one of its next 60 changes.
        disk.arm(Some(Fault::Change(self.random.next_u64() % 60)));
        let (driver, started) = self.start_on(id, disk.clone()).await;
        match started {
            Some(Ok(host)) => self.network.remove(&host.address),
            _ => self.trace.count("first start in a seat interrupted"),
        }
        self.cut_power(&disk);
        driver.switch_off().await;
        if id_in_seat(&disk, seat_of(id)).ok() != Some(id) {
            self.trace.violation(format_args!("seats: node {id} has forgotten its id"));
        }
    }
}
