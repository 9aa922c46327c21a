//! The members of the cluster, and changes of them.

use serde::{Deserialize, Serialize};

use crate::text;

/// A member, or an invited node, as the leader sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct MemberStatus {
    #[serde(with = "text")]
    pub id: u64,
    pub voter: bool,
    /// The node answered in the last second.
    pub answers: bool,
    /// Number of log entries that the node lacks. Null for an invited node.
    #[serde(with = "text::option")]
    pub behind: Option<u64>,
    /// A change of this member that is under way, and what it waits for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
}

/// A node to invite.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct NewMember {
    /// The node that leaves when the new one can vote.
    #[serde(with = "text::option", skip_serializing_if = "Option::is_none")]
    pub replaces: Option<u64>,
}

/// An invitation for one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Invitation {
    /// Id of the new node.
    #[serde(with = "text")]
    pub node_id: u64,
    /// Value of `cluster.join` on the new server. A secret.
    pub join: String,
    /// RFC 3339.
    pub valid_until: String,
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

/// The result of `quorate cluster form`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Formed {
    /// False if the node belonged to a cluster already.
    pub formed: bool,
}

/// Keeps a node from leading, or ends that.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Drain {
    pub drained: bool,
}

/// An empty JSON object.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Done {}
