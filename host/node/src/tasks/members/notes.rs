//! Explains to operators why members are not as planned yet.

use quorate_admin_api::rfc3339;
use quorate_core::records::PlannedMember;
use quorate_raft::types::NodeId;

use super::next_step::Seen;

impl Seen<'_> {
    /// Returns the state of a planned change, or `None` if the node is as planned.
    pub(crate) fn note(&self, node: NodeId) -> Option<String> {
        let Some(planned) = self.plan.members.get(&node) else {
            return Some("leaves".to_owned());
        };
        if !self.members.contains_key(&node) {
            let until = rfc3339(planned.join_until_us);
            return Some(format!("invited, can join until {until}"));
        }
        if let Some(successor) = self.successors(node).last() {
            return Some(format!("leaves when node {successor} can vote"));
        }
        if self.voters.contains(node) {
            return None;
        }
        Some(self.note_on_learner(node, planned))
    }

    fn note_on_learner(&self, node: NodeId, planned: &PlannedMember) -> String {
        let behind = self.behind.get(&node).copied().unwrap_or(u64::MAX);
        if !self.answering.contains(&node) {
            "joins, but does not answer".to_owned()
        } else if !self.caught_up.contains(&node) {
            format!("copies the data, {behind} entries behind")
        } else if self.voters.contains(planned.replaces) {
            format!("replaces node {} when a majority answers", planned.replaces)
        } else {
            "spare: votes when another node joins or leaves".to_owned()
        }
    }
}
