//! Judges the members by the leader's list. The list also has ids that are reserved for nodes which have not joined
//! yet, one for each open seat. A *seat* is a stable position in the cluster. It is open while a node without data may take it.

use quorate_admin_api::{LAG_MAX, MemberStatus};
use quorate_core::seat::seat_of;

/// Returns the leader's *note*, its description of a member for people, with the member's id in front.
pub(super) fn member_note(member: &MemberStatus) -> Option<String> {
    let note = member.note.as_ref()?;
    if member.is_about_seat() {
        // Such a note already names the seat and its nodes.
        return Some(note.clone());
    }
    Some(format!("node {}: {note}", member.id))
}

/// Returns the reason why the member `id` does not help the cluster, if there is one.
pub(super) fn member_problem(id: u64, members: &[MemberStatus]) -> Option<String> {
    let member = members.iter().find(|member| member.id == id)?;
    if !member.answers {
        return Some(format!("node {id} does not answer the leader"));
    }
    if let Some(behind) = member.behind
        && behind > LAG_MAX
    {
        return Some(format!("node {id} lacks {behind} log entries"));
    }
    if member.voter || stays_a_learner(member, members) {
        return None;
    }
    Some(format!("node {id} is still joining or leaving"))
}

/// Returns the problem of a member that the *survey*, which asks each node's address for its status, has left out.
/// Such a member has not joined yet, or shares its address with another: a replacement may reuse that of the old node.
pub(super) fn unsurveyed_member_problem(
    member: &MemberStatus,
    members: &[MemberStatus],
) -> Option<String> {
    if has_joined(member) {
        return member_problem(member.id, members);
    }
    if member.is_about_seat() {
        return Some(format!("seat {} is open, and has no node yet", seat_of(member.id)));
    }
    // An id that an earlier release has reserved for a join token expires by itself.
    None
}

/// Returns true for a learner that has no vote on purpose, such as the fourth node beside three voters.
///
/// The leader calls a learner a *spare* once it has caught up. A single spare gets no vote if that would make the
/// number of voters even. Two learners would get their votes together, so neither of them stays a learner.
fn stays_a_learner(learner: &MemberStatus, members: &[MemberStatus]) -> bool {
    let voters = members.iter().filter(|member| member.voter).count();
    let learners = members.iter().filter(|member| !member.voter && has_joined(member)).count();
    learner.is_spare() && voters % 2 == 1 && learners == 1
}

/// The leader knows how far a node is behind only after the node has joined.
fn has_joined(member: &MemberStatus) -> bool {
    member.behind.is_some()
}
