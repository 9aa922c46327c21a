//! The JSON of `/v1/members`, `/v1/seats`, `/v1/form` and `/v1/drain`: the members of the cluster, and requests to
//! change them.
//!
//! A new node takes a *seat*: a stable position in the cluster, which passes from a node to its replacement. The
//! replacement gets a new node id.
//!
//! The routes marked "(leader)" must be sent to the leader:
//!
//! - `GET /v1/members` (leader) returns a list of [`MemberStatus`].
//! - `POST /v1/members/ID/remove` (leader) removes a node. It fails with `majority-lost` if too few of the other nodes
//!   answer.
//! - `POST /v1/members/ID/lead` (leader) makes a node the leader.
//! - `POST /v1/seats/SEAT/open` (leader) lets a node without data take a seat that has no member. It returns an
//!   [`OpenSeat`], or fails with `seat-taken`. With `cluster.seats-only`, it also succeeds for a seat that was opened
//!   and taken within the last hour.
//! - `POST /v1/form` forms a cluster of the nodes that wait for it, and returns [`Formed`]. Its error `not-formed` has
//!   the status 503 while one of these nodes does not answer, and otherwise 409.
//! - `GET /v1/form` makes the same checks, but forms nothing, and returns the [`Founders`].
//! - `POST /v1/drain` takes a [`Drain`], which keeps the node from leading, or lets it lead again. A restart also ends
//!   the drain.
//!
//! # Tunnels
//!
//! `GET /v1/tunnel?to=ADDRESS` has no JSON. It lets the CLI reach a member through the node that its flag `--via`
//! names. `ADDRESS` must be the admin address of a member, as `/v1/status` lists it. The node answers with the status
//! 101, and then forwards all bytes in both directions, so TLS runs end to end between the CLI and that member. The
//! status is 400 for any other address, and 502 if the member cannot be reached.
//!
//! `POST /v1/tunnel?to=ENDPOINT` does the same for the client endpoint of a member.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::text;

// A voter that lacks more log entries than this is far behind.
pub const LAG_MAX: u64 = 1024;

/// A member, or an id that is reserved for one, as the leader sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct MemberStatus {
    #[serde(with = "text")]
    pub id: u64,
    pub voter: bool,
    /// The node answered in the last second.
    pub answers: bool,
    /// Number of log entries that the node lacks. Null for a reserved id.
    #[serde(with = "text::option")]
    pub behind: Option<u64>,
    /// The change of this member that is under way. Absent if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<MemberState>,
    /// Describes that change for people, and says what it waits for. The leader's note also names paused functions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
}

/// A change of a member that the leader has not finished yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum MemberState {
    /// An earlier release has reserved this id for a join token. The reservation expires within an hour.
    Invited,
    /// This id is reserved for the next node of a seat, which has not joined yet.
    SeatOpen,
    /// A learner that replaces the previous node of its seat.
    TakingSeat,
    /// Any other learner that is on its way to a vote.
    Joining,
    /// A learner that has caught up. It gets a vote when another node joins or leaves.
    Spare,
    /// The member was removed, or will be once its replacement can vote.
    Leaving,
    /// A state of a later release.
    #[serde(untagged)]
    Unknown(String),
}

impl MemberStatus {
    /// Returns true if a seat is open for this member, or the member is taking over a seat. The note then names the
    /// seat and its nodes.
    pub fn is_about_seat(&self) -> bool {
        matches!(self.state, Some(MemberState::SeatOpen | MemberState::TakingSeat))
    }

    /// Returns true for a learner that has caught up, and waits for another node to join or leave.
    pub fn is_spare(&self) -> bool {
        self.state == Some(MemberState::Spare)
    }
}

/// A seat that a node with an empty data directory can take.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct OpenSeat {
    /// The id that the node gets.
    #[serde(with = "text")]
    pub node_id: u64,
    /// RFC 3339.
    pub valid_until: String,
}

/// The nodes that would form a new cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Founders {
    /// The random id of each node's data directory, by the id of the node. Empty if the cluster exists already.
    pub incarnations: BTreeMap<String, String>,
}

/// The result of `quorate cluster form`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Formed {
    /// False if the node belonged to a cluster already.
    pub formed: bool,
}

/// Drains a node, which keeps it from leading. With `false`, the node may lead again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Drain {
    pub drained: bool,
}

/// An empty JSON object: the response of a route that has nothing to report.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Done {}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    fn member(state: Option<&str>, note: &str) -> MemberStatus {
        let mut member =
            json!({"id": "4", "voter": false, "answers": true, "behind": "0", "note": note});
        if let Some(state) = state {
            member["state"] = state.into();
        }
        from_value(member).unwrap()
    }

    #[test]
    fn state_decides_whatever_the_note_says() {
        assert!(member(Some("seat-open"), "other words").is_about_seat());
        assert!(member(Some("taking-seat"), "other words").is_about_seat());
        assert!(member(Some("spare"), "other words").is_spare());
        assert!(!member(Some("joining"), "seat 4").is_about_seat());
        assert!(!member(Some("of-a-later-release"), "spare").is_spare());
    }
}
