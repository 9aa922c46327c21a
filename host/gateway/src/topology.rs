//! The leader and the members of the cluster, as clients are told.

use quorate_protocol::NodeId;
use quorate_protocol::v2::Member;

use quorate_raft::Consensus;

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Topology {
    pub(super) leader: Option<NodeId>,
    /// Voters and learners.
    pub(super) members: Vec<Member>,
}

impl Topology {
    pub(super) fn new(consensus: &Consensus, leader: Option<u64>) -> Self {
        let member = |(node, member): (u64, quorate_raft::types::Member)| Member {
            node: NodeId(node),
            client: member.client,
            admin: member.admin,
        };
        let members = consensus.members_for_clients().into_iter().map(member).collect();
        Self { leader: leader.map(NodeId), members }
    }

    pub(super) fn into_leader(self) -> Option<Member> {
        let leader = self.leader?;
        self.members.into_iter().find(|member| member.node == leader)
    }
}
