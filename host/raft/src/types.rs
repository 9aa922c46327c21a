//! The types that openraft is configured with.

use std::fmt;

use std::sync::Arc;

use bytes::Bytes;
use openraft::entry::EntryPayload;
use openraft::impls::leader_id_std;
use quorate_core::apply::EntryResult;
use quorate_runtime::drive::Instant;

use super::runtime::Runtime;

openraft::declare_raft_types!(
    /// openraft's configuration: terms and node ids are `u64`, a term has at most one leader, and
    /// [`Runtime`] provides time, tasks and randomness.
    pub TypeConfig:
        D = EntryBytes,
        R = ApplyResponse,
        NodeId = NodeId,
        Node = Member,
        Term = u64,
        LeaderId = leader_id_std::LeaderId<u64, NodeId>,
        Vote = Vote,
        Payload = Payload,
        Entry = Entry,
        AsyncRuntime = Runtime,
);

/// The configured id of a node. A cluster never uses an id again.
pub type NodeId = u64;

/// Term and candidate of a vote.
pub type LeaderId = leader_id_std::LeaderId<u64, NodeId>;

/// The leader in a log id. This is only the term, because a term has at most one leader.
pub type CommittedLeaderId = <LeaderId as openraft::vote::RaftLeaderId>::Committed;

pub type Vote = openraft::impls::Vote<LeaderId>;

/// Term and index of a log entry.
pub type LogId = openraft::LogId<CommittedLeaderId>;

/// Content of a log entry: nothing, an [`EntryBytes`], or a membership.
pub type Payload = EntryPayload<EntryBytes, Membership>;

pub type Entry = openraft::Entry<CommittedLeaderId, Payload>;

pub type SnapshotMeta = openraft::storage::SnapshotMeta<CommittedLeaderId, Membership>;

pub type Snapshot =
    openraft::storage::Snapshot<CommittedLeaderId, Membership, super::machine::SnapshotData>;

/// The voters and learners. There are two sets of voters while the membership changes.
pub type Membership = openraft::Membership<NodeId, Member>;

/// A membership, and the log id of the entry that set it.
pub type StoredMembership = openraft::StoredMembership<CommittedLeaderId, Membership>;

/// Result of applying an entry, for its proposer. `None` for a blank or membership entry.
///
/// openraft requires serde for this type, but nothing serialises it.
#[derive(Clone, Debug, Default, serde::Serialize, serde::Deserialize)]
#[serde(from = "()", into = "()")]
pub struct ApplyResponse(pub Option<AppliedEntry>);

/// The outcome and the timing of an entry that has operations for `quorate_core`.
#[derive(Clone, Debug)]
pub struct AppliedEntry {
    pub applied: Arc<EntryResult>,
    /// Time at which this node began to apply the entry.
    pub began: Instant,
    pub ended: Instant,
    pub module_times: crate::machine::ModuleTimes,
}

impl From<()> for ApplyResponse {
    fn from((): ()) -> Self {
        Self(None)
    }
}

impl From<ApplyResponse> for () {
    fn from(_: ApplyResponse) -> Self {}
}

/// Content of a log entry: an encoded `quorate_core` entry. Cheap to clone.
///
/// openraft requires serde for this type, but nothing serialises it.
#[derive(Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(from = "Vec<u8>", into = "Vec<u8>")]
pub struct EntryBytes(pub Bytes);

impl From<Vec<u8>> for EntryBytes {
    fn from(bytes: Vec<u8>) -> Self {
        Self(bytes.into())
    }
}

impl From<EntryBytes> for Vec<u8> {
    fn from(entry: EntryBytes) -> Self {
        entry.0.into()
    }
}

impl fmt::Debug for EntryBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "EntryBytes({} bytes)", self.0.len())
    }
}

impl fmt::Display for EntryBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

/// A member of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Member {
    /// Random id of the data directory. A member that lost its data cannot return under the same
    /// node id.
    pub incarnation: [u8; 16],
    /// Address for other nodes, `host:port`.
    pub raft: String,
    /// Address for clients, `tcp://host:port`.
    pub client: String,
    /// Address for operators, `host:port`.
    pub admin: String,
    /// The configured name. Clients of protocol version 1 know the node by it.
    pub name: String,
}

impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.raft)
    }
}
