//! Nodes that lose their disk, and come back in their seat.

use std::collections::BTreeMap;

use futures::FutureExt as _;
use quorate_node::id_in_seat;
use quorate_raft::seat::seat_of;
use quorate_storage::memory_disk::{Fault, MemoryDisk};
use rand_core::Rng as _;

use super::{Cluster, Node, START_TIME};
use crate::memory::Host;
use crate::simulation::trace::Party;

/// A node with a new disk that belongs to no cluster.
pub(super) struct Waiting {
    node: Node,
    /// The running node, and the addresses of the peers in its configuration.
    running: Option<(Host, BTreeMap<u64, String>)>,
}

impl Cluster {
    /// Returns the voters if there are three or more, all nodes run, and no change of the members is under way.
    /// The cluster then survives the loss of one disk.
    pub fn settled_voters(&self) -> Option<Vec<u64>> {
        let leader = self.group(self.leader()?)?;
        let (plan, membership) = (self.plan()?, leader.consensus().membership());
        let status = leader.consensus().status();
        let voters = membership.voters.newest();
        let is_settled = membership.is_committed
            && !membership.voters.is_joint()
            && status.has_committed
            && voters.len() >= 3
            && membership.members.len() <= voters.len() + 1
            && plan.members.values().all(|planned| planned.replaces == 0)
            && plan.members.keys().eq(membership.members.keys())
            && plan.members.keys().copied().eq(self.running().map(|(id, _)| id))
            && self
                .running()
                .all(|(_, group)| group.consensus().membership().voters == membership.voters);
        is_settled.then(|| voters.into_iter().collect())
    }

    /// Ends a node, and starts it with an empty disk at the same address.
    pub async fn wipe(&mut self, id: u64) {
        self.kill(id).await;
        let Some(node) = self.nodes.remove(&id) else { return };
        self.trace.event(Party::Node(id), "has lost its disk");
        self.invariants.disk_lost(id);
        let seat = seat_of(id);
        let node = Node { disk: MemoryDisk::new(), join: None, seat: Some(seat), ..node };
        self.waiting.insert(seat, Waiting { node, running: None });
        self.tend_seats().await;
    }

    /// Returns the node that has taken a seat.
    pub fn successor_in(&self, seat: u64) -> Option<u64> {
        self.nodes.iter().find(|(_, node)| node.seat == Some(seat)).map(|(id, _)| *id)
    }

    /// Returns true if a planned node without a server belongs to a seat that was wiped.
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

    fn cut_power(&mut self, disk: &MemoryDisk) {
        disk.lose_power(&mut |below| (self.random.next_u64() % below as u64) as usize);
    }

    /// Does what `quorate serve` does for each waiting node: starts it, and starts it again once it has an id.
    pub async fn tend_seats(&mut self) {
        for (seat, mut waiting) in std::mem::take(&mut self.waiting) {
            if let Some((host, peers)) = waiting.running.take() {
                let is_admitted = host.group.formation().admitted().now_or_never().is_some();
                let has_joined = host.group.local_node().cluster() != [0; 16];
                // An operator tells the node where its peers have moved.
                if !is_admitted && !has_joined && peers == self.peers() {
                    waiting.running = Some((host, peers));
                    self.waiting.insert(seat, waiting);
                    continue;
                }
                if has_joined {
                    self.invariants.check_disk(seat);
                }
                self.network.remove(&host.address);
                host.disk.lose_power(&mut |_| 1);
                host.switch_off().await;
            }
            // The compiler refuses deeper futures, so this one is boxed.
            Box::pin(self.start_in_seat(seat, waiting.node)).await;
        }
    }

    async fn start_in_seat(&mut self, seat: u64, mut node: Node) {
        let id = id_in_seat(&node.disk, seat).expect("the data directory is that of the seat");
        if id == seat {
            let settings = self.settings_of(seat, &node);
            let settings = quorate_node::Settings { may_form: false, ..settings };
            let (_, started) = self.start_with(settings, 0, node.disk.clone(), START_TIME).await;
            let Some(Ok(host)) = started else {
                return self
                    .trace
                    .violation(format_args!("the node of seat {seat} does not start"));
            };
            self.waiting.insert(seat, Waiting { node, running: Some((host, self.peers())) });
            return;
        }
        self.trace.event(Party::Node(id), format_args!("has taken seat {seat}"));
        self.trace.count("seat taken");
        // The former node may have had the wrong clock.
        node.wall_offset_us = self.jumped_us;
        let disk = node.disk.clone();
        self.nodes.insert(id, node);
        self.update_good_clocks();
        if self.random.next_u32().is_multiple_of(3) {
            self.interrupt_start(id, disk).await;
        }
        self.start(id).await;
    }

    /// Cuts the power while a node replaces the files with which it has waited.
    async fn interrupt_start(&mut self, id: u64, disk: MemoryDisk) {
        disk.arm(Some(Fault::Change(self.random.next_u64() % 60)));
        let (driver, started) = self.start_on(id, disk.clone(), START_TIME).await;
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
