//! Faults of the simulation that partition the network. The links stay cut until `faults.rs` heals them.

use super::Faults;
use crate::simulation::cluster::Cluster;
use crate::simulation::trace::Party;
use crate::simulation::workload::CLIENTS;

/// The shape of a network partition: the links that it cuts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Shape {
    /// Separates a minority with the leader from the other nodes.
    LeaderInMinority,
    /// Separates a majority with the leader from the other nodes.
    LeaderInMajority,
    /// Separates all nodes from each other.
    EachAlone,
    /// Separates two halves. One node reaches both.
    Bridge,
    /// Connects each node only with its neighbours in a ring. In a ring of three nodes, each node
    /// reaches only the next one.
    Ring,
    /// One node receives messages but cannot send any.
    OneWayIn,
    /// One node sends messages but cannot receive any.
    OneWayOut,
    /// Cuts one link in one direction.
    OneLinkOneWay,
    /// Cuts all links one after the other, and restores them in a different order.
    OneByOne,
}

impl Faults {
    /// Cuts the links of a shape, with the nodes in random roles, and lets the partition last for a while.
    pub(super) async fn partition(&mut self, shape: Shape, cluster: &Cluster) {
        let mut nodes = cluster.ids();
        self.shuffle(&mut nodes);
        let count = nodes.len();
        match shape {
            Shape::LeaderInMinority | Shape::LeaderInMajority => {
                // Put the leader first, so that it is among the `size` nodes of the first side.
                if let Some(leader) = cluster.leader() {
                    nodes.retain(|id| *id != leader);
                    nodes.insert(0, leader);
                }
                let size = if shape == Shape::LeaderInMinority {
                    let largest_minority = (count as u64 - 1) / 2;
                    1 + self.below(largest_minority.max(1)) as usize
                } else {
                    count / 2 + 1
                };
                let (leader_side, other) = nodes.split_at(size);
                self.separate(leader_side, other);
            }
            Shape::EachAlone => self.cut_where(&nodes, |_, _| true),
            Shape::Bridge => {
                // Cut the links between the nodes before the bridge and those after it.
                let bridge = count / 2;
                self.cut_where(&nodes, |from, to| from.min(to) < bridge && bridge < from.max(to));
            }
            Shape::Ring => self.cut_where(&nodes, |from, to| {
                let is_to_next = to == (from + 1) % count;
                let is_to_previous = from == (to + 1) % count;
                // Among three nodes, the links to both neighbours would be all links.
                let stays = is_to_next || (is_to_previous && count != 3);
                !stays
            }),
            // The nodes are shuffled, so position 0 is a random one.
            Shape::OneWayIn => self.cut_where(&nodes, |from, _| from == 0),
            Shape::OneWayOut => self.cut_where(&nodes, |_, to| to == 0),
            Shape::OneLinkOneWay => self.cut_where(&nodes, |from, to| (from, to) == (0, 1)),
            Shape::OneByOne => return self.one_by_one(&nodes).await,
        }
        // The partition lasts 1 to 11 s. Sessions expire during the longest ones.
        self.wait(1_000, 11_000).await;
    }

    /// Cuts the links between two groups of nodes. In half of the cases, all clients are in one of
    /// the groups.
    fn separate(&mut self, side: &[u64], other: &[u64]) {
        let parties = |nodes: &[u64]| nodes.iter().copied().map(Party::Node).collect::<Vec<_>>();
        let mut side = parties(side);
        let mut other = parties(other);
        // The clients from 1 on send the commands of the run. Client 0 reads the final state.
        let clients = (0..=CLIENTS).map(Party::Client);
        match self.below(4) {
            0 => side.extend(clients),
            1 => other.extend(clients),
            _ => {}
        }
        self.trace.event("fault", format_args!("{side:?} and {other:?} are separated"));
        for a in &side {
            for b in &other {
                self.network.cut(*a, *b);
                self.network.cut(*b, *a);
            }
        }
    }

    /// Cuts the links for which `is_cut` returns true. Its arguments are positions in `nodes`.
    fn cut_where(&self, nodes: &[u64], is_cut: impl Fn(usize, usize) -> bool) {
        for (from, to) in links(nodes.len()) {
            if is_cut(from, to) {
                let (from, to) = (nodes[from], nodes[to]);
                self.trace.event("fault", format_args!("node-{from} does not reach node-{to}"));
                self.network.cut(Party::Node(from), Party::Node(to));
            }
        }
    }

    /// Carries out [`Shape::OneByOne`], with 100 to 900 ms between two changes.
    async fn one_by_one(&mut self, nodes: &[u64]) {
        let mut links: Vec<_> = links(nodes.len()).collect();
        for is_cutting in [true, false] {
            self.shuffle(&mut links);
            for (from, to) in links.clone() {
                let (from, to) = (Party::Node(nodes[from]), Party::Node(nodes[to]));
                if is_cutting {
                    self.network.cut(from, to);
                } else {
                    self.network.restore(from, to);
                }
                self.wait(100, 900).await;
            }
        }
    }

    pub(super) fn shuffle<T>(&mut self, items: &mut [T]) {
        for at in (1..items.len()).rev() {
            let other = self.below(at as u64 + 1) as usize;
            items.swap(at, other);
        }
    }
}

/// Returns the positions of sender and receiver for each link between `count` nodes.
fn links(count: usize) -> impl Iterator<Item = (usize, usize)> {
    (0..count).flat_map(move |from| (0..count).map(move |to| (from, to))).filter(|(a, b)| a != b)
}
