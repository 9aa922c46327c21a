//! Explains to operators why members are not as planned yet.

use quorate_admin_api::rfc3339;
use quorate_core::records::PlannedMember;
use quorate_raft::seat::seat_of;
use quorate_raft::types::NodeId;

use super::next_step::Seen;
use super::seats::SEAT_KEY;

impl Seen<'_> {
    /// Returns the state of a planned change, or `None` if the node is as planned.
    pub(crate) fn note(&self, node: NodeId) -> Option<String> {
        let Some(planned) = self.plan.members.get(&node) else {
            return Some("leaves".to_owned());
        };
        let seat = (planned.join_key == SEAT_KEY).then(|| seat_of(node));
        if !self.members.contains_key(&node) {
            let until = rfc3339(planned.join_until_us);
            if let Some(seat) = seat {
                return Some(format!("seat {seat}: open for node {node} until {until}"));
            }
            return Some(format!("invited, can join until {until}"));
        }
        if let Some(successor) = self.successors(node).last() {
            return Some(format!("leaves when node {successor} can vote"));
        }
        if self.voters.contains(node) {
            return None;
        }
        Some(match seat {
            Some(seat) if planned.replaces != 0 => self.note_on_seat(seat, node, planned.replaces),
            _ => self.note_on_learner(node, planned),
        })
    }

    fn note_on_seat(&self, seat: u64, node: NodeId, former: NodeId) -> String {
        let state = if !self.answering.contains(&node) {
            "but does not answer"
        } else if !self.caught_up.contains(&node) {
            "and is copying the data"
        } else {
            "and gets its vote when a majority answers"
        };
        format!("seat {seat}: node {node} replaces node {former}, {state}")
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
