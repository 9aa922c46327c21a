//! A node loses its disk, and must replace itself in its seat.

use std::time::Duration;

use quorate_raft::seat::seat_of;

use super::Faults;
use crate::simulation::cluster::Cluster;
use crate::simulation::trace::Party;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Wipe {
    /// Any voter loses its disk, possibly the leader. The next fault may come before it is back.
    Any,
    /// The wiped node and the nodes that lack the last commands are a majority, and reach only each other.
    WhileOthersLag,
    /// The successor loses its disk too, before or soon after it votes.
    Twice,
    /// The waiting node or the leader crashes at about the time of the admission.
    WithCrash,
}

/// A repeated kind is more likely.
pub(super) const WIPES: [Wipe; 5] =
    [Wipe::Any, Wipe::WhileOthersLag, Wipe::WhileOthersLag, Wipe::Twice, Wipe::WithCrash];

const STEP: Duration = Duration::from_millis(20);
/// Number of steps in which a cluster settles, or a node takes its seat.
const STEPS_MAX: u32 = 500;

impl Faults {
    pub(super) async fn wipe_seat(&mut self, wipe: Wipe, cluster: &mut Cluster) {
        self.heal(cluster).await;
        let Some(voters) = tend_until(cluster, Cluster::settled_voters).await else {
            return self.trace.event("fault", "the cluster would not survive a lost disk");
        };
        if wipe == Wipe::WhileOthersLag {
            return self.wipe_while_others_lag(voters, cluster).await;
        }
        let node = voters[self.below(voters.len() as u64) as usize];
        let seat = seat_of(node);
        cluster.wipe(node).await;
        match wipe {
            Wipe::Twice => {
                if let Some(successor) = tend_until(cluster, |it| it.successor_in(seat)).await {
                    self.wait(0, 2_000).await;
                    self.trace.count("successor wiped");
                    cluster.wipe(successor).await;
                }
            }
            Wipe::WithCrash => {
                let is_planned = |it: &Cluster| (it.planned() > it.ids().len() + 1).then_some(());
                tend_until(cluster, is_planned).await;
                match cluster.leader().filter(|_| self.below(2) == 0) {
                    Some(leader) => cluster.kill(leader).await,
                    None => cluster.lose_power_in_seat(seat).await,
                }
            }
            Wipe::Any | Wipe::WhileOthersLag => {}
        }
        self.wait(100, 4_000).await;
    }

    /// If the wiped node voted, it would help a node without the last commands to become the leader.
    async fn wipe_while_others_lag(&mut self, mut voters: Vec<u64>, cluster: &mut Cluster) {
        // The leader comes first, and then the other nodes of the smallest majority.
        self.shuffle(&mut voters);
        voters.sort_by_key(|node| Some(*node) != cluster.leader());
        let (current, lagging) = voters.split_at(voters.len() / 2 + 1);
        self.set_cut(current, lagging, true);
        self.wait(300, 1_500).await;
        self.wait_for_acknowledgement().await;

        let (wiped, left) = current.split_last().expect("a majority has nodes");
        // Until it has a new id, the node runs under the number of its seat.
        let ids = [*wiped, seat_of(*wiped)];
        self.set_cut(left, &ids, true);
        cluster.wipe(*wiped).await;
        self.set_cut(lagging, &ids, false);
        self.trace.count("seat wiped while others lag");
        self.wait(4_000, 7_000).await;
    }

    fn set_cut(&self, side: &[u64], other: &[u64], is_cut: bool) {
        let links = side.iter().flat_map(|a| other.iter().flat_map(move |b| [(*a, *b), (*b, *a)]));
        for (from, to) in links.map(|(from, to)| (Party::Node(from), Party::Node(to))) {
            if is_cut { self.network.cut(from, to) } else { self.network.restore(from, to) }
        }
    }
}

/// Lets waiting nodes take their seats until `find` returns a value. Returns `None` if that takes too long.
async fn tend_until<T>(cluster: &mut Cluster, find: impl Fn(&Cluster) -> Option<T>) -> Option<T> {
    for _ in 0..STEPS_MAX {
        if let Some(found) = find(cluster) {
            return Some(found);
        }
        tokio::time::sleep(STEP).await;
        cluster.start_all().await;
    }
    None
}
