//! Tells operators why a member is not as the membership plan wants it yet.
//!
//! A new node takes a *seat*, which is a fixed slot in the cluster, such as "pod 2".
//! If its node loses the data directory, it comes back with a new id, such as 1002, and replaces
//! node 2. In the plan, a node in a seat has [`SEAT_KEY`] as its `join_key`.

use quorate_admin_api::{MemberState, rfc3339};
use quorate_core::records::PlannedMember;
use quorate_core::seat::{SEAT_KEY, seat_of};
use quorate_raft::types::NodeId;

use super::NOBODY;
use super::next_step::Seen;

/// A change of a member that is under way.
pub(crate) struct Note {
    /// Describes the change for programs.
    pub(crate) state: MemberState,
    /// Describes the change for people.
    pub(crate) text: String,
}

impl Note {
    fn new(state: MemberState, text: impl Into<String>) -> Self {
        Self { state, text: text.into() }
    }
}

// `Seen` is the cluster as the leader sees it: `plan` has the members that operators want, and `members` those that
// Raft has now.
impl Seen<'_> {
    /// Returns `None` if the node is as planned.
    pub(crate) fn note(&self, node: NodeId) -> Option<Note> {
        let Some(planned) = self.plan.members.get(&node) else {
            return Some(Note::new(MemberState::Leaving, "leaves"));
        };
        if !self.members.contains_key(&node) {
            return Some(note_before_joining(node, planned));
        }
        if let Some(successor) = self.successors(node).last() {
            let text = format!("leaves when node {successor} can vote");
            return Some(Note::new(MemberState::Leaving, text));
        }
        if self.voters.contains(node) {
            return None;
        }
        if planned.join_key == SEAT_KEY && planned.replaces != NOBODY {
            return Some(self.note_on_taking_seat(node, planned.replaces));
        }
        Some(self.note_on_learner(node, planned))
    }

    fn note_on_taking_seat(&self, node: NodeId, former: NodeId) -> Note {
        let progress = if !self.answering.contains(&node) {
            "but does not answer"
        } else if !self.caught_up.contains(&node) {
            "and is copying the data"
        } else {
            "and gets its vote when a majority answers"
        };
        let seat = seat_of(node);
        let text = format!("seat {seat}: node {node} replaces node {former}, {progress}");
        Note::new(MemberState::TakingSeat, text)
    }

    /// Describes any other learner. A *spare* could vote, but its vote would make the number of voters even.
    fn note_on_learner(&self, node: NodeId, planned: &PlannedMember) -> Note {
        if !self.answering.contains(&node) {
            Note::new(MemberState::Joining, "joins, but does not answer")
        } else if !self.caught_up.contains(&node) {
            let behind = self.behind.get(&node).copied().unwrap_or(u64::MAX);
            Note::new(MemberState::Joining, format!("copies the data, {behind} entries behind"))
        } else if self.voters.contains(planned.replaces) {
            let text = format!("replaces node {} when a majority answers", planned.replaces);
            Note::new(MemberState::Joining, text)
        } else {
            Note::new(MemberState::Spare, "spare: votes when another node joins or leaves")
        }
    }
}

/// Describes an id that is in the plan, but with which no node has joined yet.
fn note_before_joining(node: NodeId, planned: &PlannedMember) -> Note {
    let until = rfc3339(planned.join_until_us);
    if planned.join_key == SEAT_KEY {
        let seat = seat_of(node);
        Note::new(MemberState::SeatOpen, format!("seat {seat}: open for node {node} until {until}"))
    } else {
        let text = format!("reserved until {until} for a join token, which no node can use");
        Note::new(MemberState::Invited, text)
    }
}
