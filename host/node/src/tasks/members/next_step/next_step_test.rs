//! Runs `next_step` on a model of a cluster, until the members match the plan.

use proptest::prelude::*;

use super::*;

/// The time in the model, which never advances.
const NOW_US: u64 = 5;
/// The deadline of each new node. It is after [`NOW_US`], so no reservation expires.
const JOIN_UNTIL_US: u64 = 10;

/// A cluster without Raft: each step takes effect at once.
#[derive(Debug, Clone)]
struct Model {
    leader: NodeId,
    plan: MembershipPlan,
    voters: BTreeSet<NodeId>,
    members: BTreeMap<NodeId, Member>,
    /// Nodes that do not answer.
    silent: BTreeSet<NodeId>,
    /// Nodes that lack too many entries to vote.
    behind: BTreeSet<NodeId>,
}

impl Model {
    /// A cluster with the voters 1 to `nodes`, and node 1 as the leader.
    fn new(nodes: NodeId) -> Self {
        let ids = || 1..=nodes;
        Self {
            leader: 1,
            plan: MembershipPlan {
                version: 1,
                cluster: [1; 16],
                next_node: nodes + 1,
                members: ids().map(|node| (node, PlannedMember::FOUNDER)).collect(),
            },
            voters: ids().collect(),
            members: ids().map(|node| (node, Member::default())).collect(),
            silent: BTreeSet::new(),
            behind: BTreeSet::new(),
        }
    }

    /// Adds a learner that has the whole log and replaces the node `replaces`. With `NOBODY`, the learner is an
    /// additional node. Returns its id.
    fn join(&mut self, replaces: NodeId) -> NodeId {
        let node = self.plan.next_node;
        let planned = PlannedMember { join_key: [1; 32], join_until_us: JOIN_UNTIL_US, replaces };
        self.plan.members.insert(node, planned);
        self.plan.next_node += 1;
        self.members.insert(node, Member::default());
        node
    }

    fn next_step(&self) -> Option<Step> {
        let voters = Voters::new(vec![self.voters.clone()]);
        let is_answering = |node: &NodeId| !self.silent.contains(node);
        next_step(&Seen {
            own: self.leader,
            plan: &self.plan,
            voters: &voters,
            members: &self.members,
            answering: self.members.keys().copied().filter(is_answering).collect(),
            silent: self.silent.clone(),
            caught_up: self
                .members
                .keys()
                .copied()
                .filter(|node| !self.behind.contains(node))
                .collect(),
            behind: BTreeMap::new(),
            now_us: NOW_US,
        })
    }

    fn has_quorum(&self) -> bool {
        Voters::new(vec![self.voters.clone()]).is_quorum(|node| !self.silent.contains(node))
    }

    /// Takes steps until there is none, and checks that each one is safe. Returns their number.
    fn settle(&mut self) -> usize {
        // No test needs nearly this many steps, so reaching the limit means that they never end.
        for taken in 0..50 {
            let Some(step) = self.next_step() else {
                return taken;
            };
            match step {
                Step::ChangeMembership(MembershipChange::SetVoters(next)) => {
                    assert!(next.iter().all(|node| self.members.contains_key(node)));
                    assert!(next.contains(&self.leader));
                    self.voters = next;
                }
                Step::ChangeMembership(MembershipChange::RemoveLearners(nodes)) => {
                    assert!(nodes.is_disjoint(&self.voters));
                    self.members.retain(|node, _| !nodes.contains(node));
                }
                Step::ChangePlan(plan) => {
                    assert_eq!(plan.version, self.plan.version + 1);
                    self.plan = plan;
                }
                Step::TransferLeadership(successors) => {
                    self.leader = *successors.first().unwrap();
                    assert!(self.voters.contains(&self.leader));
                    assert!(!self.silent.contains(&self.leader));
                }
                other => panic!("unexpected: {other:?}"),
            }
            assert!(self.has_quorum(), "no majority of {:?} answers", self.voters);
        }
        panic!("there is always another step: {:?}", self.next_step());
    }

    fn voters_after_all_steps(&mut self) -> Vec<NodeId> {
        self.settle();
        self.voters.iter().copied().collect()
    }
}

#[test]
fn a_dead_node_is_replaced_in_one_change() {
    let mut cluster = Model::new(3);
    cluster.silent.insert(3);
    let new = cluster.join(3);
    let first = cluster.next_step();
    let voters = MembershipChange::SetVoters([1, 2, new].into());
    assert_eq!(first, Some(Step::ChangeMembership(voters)));
    assert_eq!(cluster.voters_after_all_steps(), [1, 2, new]);
    assert_eq!(cluster.members.keys().copied().collect::<Vec<_>>(), [1, 2, new]);
    assert!(!cluster.plan.members.contains_key(&3));
}

#[test]
fn a_dead_replacement_does_not_block_the_next_one() {
    let mut cluster = Model::new(3);
    cluster.silent.insert(3);
    let died = cluster.join(3);
    cluster.silent.insert(died);
    let new = cluster.join(3);
    assert_eq!(cluster.voters_after_all_steps(), [1, 2, new]);
}

#[test]
fn the_replacement_of_a_replacement_takes_over_its_task() {
    let mut cluster = Model::new(3);
    cluster.silent.insert(3);
    let died = cluster.join(3);
    cluster.silent.insert(died);
    // The new node is to replace the dead learner, and so inherits that learner's task of replacing node 3.
    let new = cluster.join(died);
    assert_eq!(cluster.voters_after_all_steps(), [1, 2, new]);
}

#[test]
fn the_leader_stays_if_its_replacement_dies() {
    let mut cluster = Model::new(3);
    let new = cluster.join(1);
    // The replacement gets its vote while the leader still has its own. Then it dies.
    let voters = MembershipChange::SetVoters([1, 2, 3, new].into());
    assert_eq!(cluster.next_step(), Some(Step::ChangeMembership(voters)));
    cluster.voters.insert(new);
    cluster.silent.insert(new);
    cluster.settle();
    assert_eq!(cluster.leader, 1);
    assert!(cluster.voters.contains(&1));
}

#[test]
fn a_cluster_grows_by_pairs_and_shrinks_again() {
    let mut cluster = Model::new(1);
    // A new node stays a learner, a *spare*, as long as its vote would make the number of voters even.
    cluster.join(NOBODY);
    assert_eq!(cluster.voters_after_all_steps(), [1]);
    cluster.join(NOBODY);
    assert_eq!(cluster.voters_after_all_steps(), [1, 2, 3]);
    cluster.join(NOBODY);
    assert_eq!(cluster.voters_after_all_steps(), [1, 2, 3]);
    // The spare node replaces one that leaves.
    cluster.plan.members.remove(&2);
    assert_eq!(cluster.voters_after_all_steps(), [1, 3, 4]);
    // No spare is left now. A removed node leaves anyway, although the number of voters becomes even.
    cluster.plan.members.remove(&4);
    assert_eq!(cluster.voters_after_all_steps(), [1, 3]);
}

#[test]
fn a_new_node_votes_once_it_has_caught_up() {
    let mut cluster = Model::new(3);
    let new = cluster.join(3);
    cluster.behind.insert(new);
    assert_eq!(cluster.next_step(), None);
    cluster.behind.clear();
    assert_eq!(cluster.voters_after_all_steps(), [1, 2, new]);
}

#[test]
fn the_leader_transfers_leadership_before_it_leaves() {
    let mut cluster = Model::new(3);
    cluster.plan.members.remove(&1);
    assert_eq!(cluster.next_step(), Some(Step::TransferLeadership([2, 3].into())));
    assert_eq!(cluster.voters_after_all_steps(), [2, 3]);
    // The only node can be replaced, too.
    let mut cluster = Model::new(1);
    let new = cluster.join(1);
    assert_eq!(cluster.voters_after_all_steps(), [new]);
}

#[test]
fn voters_change_only_if_majorities_answer() {
    let mut cluster = Model::new(3);
    let new = cluster.join(3);
    // A silent node gets no vote.
    cluster.silent.insert(new);
    assert_eq!(cluster.next_step(), None);
    cluster.silent = [2].into();
    // Now only node 2 is silent. Two of the old voters {1, 2, 3} answer, and two of the new ones {1, 2, 4}.
    assert_eq!(cluster.voters_after_all_steps(), [1, 2, new]);
    // The new node cannot leave again: of the remaining voters {1, 2}, only one would answer.
    cluster.plan.members.remove(&new);
    assert_eq!(cluster.next_step(), None);
}

// The kinds of random events. A fifth kind lets a node answer again.
const ADD_NODE: u8 = 0;
const REPLACE_VOTER: u8 = 1;
const REMOVE_NODE: u8 = 2;
const SILENCE_FOLLOWER: u8 = 3;

proptest! {
    /// Operators change the plan while nodes fail and recover. No step may cost the majority, and when
    /// all nodes answer, the members become those of the plan.
    #[test]
    fn members_always_become_those_of_the_plan(
        nodes in 1u64..6,
        events in prop::collection::vec((0u8..5, any::<prop::sample::Index>()), 0..30),
    ) {
        let mut cluster = Model::new(nodes);
        for (kind, index) in events {
            let planned: Vec<NodeId> = cluster.plan.members.keys().copied().collect();
            let node = planned[index.index(planned.len())];
            match kind {
                ADD_NODE => drop(cluster.join(NOBODY)),
                REPLACE_VOTER if cluster.voters.contains(&node) => drop(cluster.join(node)),
                // Like the admin API, refuse this if no majority of the other voters answers.
                REMOVE_NODE => {
                    let mut next = cluster.clone();
                    next.plan.members.remove(&node);
                    next.voters.retain(|voter| next.plan.members.contains_key(voter));
                    if next.has_quorum() {
                        cluster.plan.members.remove(&node);
                    }
                }
                // The follower keeps answering if the majority needs it.
                SILENCE_FOLLOWER if node != cluster.leader => {
                    cluster.silent.insert(node);
                    if !cluster.has_quorum() {
                        cluster.silent.remove(&node);
                    }
                }
                // The node answers again. This also replaces an event that does not apply to the node.
                _ => drop(cluster.silent.remove(&node)),
            }
            cluster.settle();
        }
        cluster.silent.clear();
        cluster.settle();
        let members: Vec<NodeId> = cluster.members.keys().copied().collect();
        let planned: Vec<NodeId> = cluster.plan.members.keys().copied().collect();
        prop_assert_eq!(members, planned);
        // At most one member has no vote.
        prop_assert!(cluster.voters.len() + 1 >= cluster.members.len());
    }
}
