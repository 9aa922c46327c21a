//! The JSON of `/v1/status` and `/v1/hash`: the status of one node, and the hash of its state.
//!
//! - `GET /v1/status` returns the [`Status`]. A node needs attention if its [`Health`] has a `problem`, or if its
//!   status has a warning, such as `disk`. `role` can be `leader` while `leader` is null, because the node has lost its
//!   majority.
//! - `GET /v1/status/readiness` runs the checks of `/readyz`, and returns the [`ReadinessInfo`].
//! - `GET /v1/hash[?index=N][&wait-ms=M]` returns the [`HashAt`] log entry N, by default the newest. It waits up to M
//!   milliseconds for that entry. The hash covers what the node has applied, and reads no stored data.
//! - `POST /v1/hash/disks?wait-ms=M[&after=N]` (leader) has all members read a range of their stored data, and returns a
//!   [`DiskComparison`]. The first request compares the first range. Pass its `index` as N to get the next one.
//!
//! The probe `GET /livez` answers 200 while the process runs. `GET /readyz` answers 200 if the node can serve, and
//! otherwise 503. It runs several named checks, and its parameter `exclude` leaves one out. The check `leader` cannot
//! be left out.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Offer, PausedFunction, ReceivedBackupReport};
use crate::text;

/// The node as it sees itself.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Status {
    #[serde(with = "text")]
    pub node_id: u64,
    pub name: String,
    pub cluster_name: String,
    /// Random id of the cluster, in hexadecimal. Null until the cluster is formed.
    pub cluster_id: Option<String>,
    /// Random id of the data directory, in hexadecimal. Absent while the node starts, and in older releases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub incarnation: Option<String>,
    pub role: Role,
    /// Null unless the node has contact with a leader and a majority.
    #[serde(with = "text::option")]
    pub leader: Option<u64>,
    /// Absent in older releases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub health: Option<Health>,
    /// An operator does not want this node to lead.
    #[serde(default)]
    pub drained: bool,
    /// Says that the node is compiling a module or receiving a snapshot. It applies no entry meanwhile.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub activity: Option<String>,
    /// Names the thread, file or link at which work waits, and does not move.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stall: Option<String>,
    /// The stall because of which this node has given up leading in the last ten minutes. It avoids leading meanwhile.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gave_way: Option<String>,
    #[serde(with = "text")]
    pub term: u64,
    /// This index and the next two are 0 if the log is empty.
    #[serde(with = "text")]
    pub last_log_index: u64,
    #[serde(with = "text")]
    pub committed_index: u64,
    #[serde(with = "text")]
    pub applied_index: u64,
    /// The active module. Null before the first.
    pub module: Option<ModuleStatus>,
    /// Number of sessions in the state.
    pub sessions: u64,
    /// Number of failed calls of timers and other hooks, since the cluster began. Absent in older releases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failed_hooks: Option<u64>,
    /// A warning that the module has failed at the end of a session or at an acknowledgement, and no retry has succeeded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failing_hook: Option<String>,
    /// Members of the cluster, by id.
    pub members: Vec<MemberInfo>,
    /// Hash of the state at `applied_index`, in hexadecimal.
    pub hash: String,
    pub uptime_seconds: f64,
    /// The wall clock of the node, in RFC 3339. Absent in older releases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time: Option<String>,
    /// Version of Quorate.
    pub version: String,
    /// The commit from which the binary was built.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<String>,
    /// Hash of the file `clients`, which lists the admitted public keys. Absent if the node is not secured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clients_hash: Option<String>,
    /// Version of the replicated list of clients that the node follows, and has on disk. Absent if it follows none.
    #[serde(default, with = "text::option", skip_serializing_if = "Option::is_none")]
    pub access_version: Option<u64>,
    /// The node admits only the clients in its file, and ignores the replicated list.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub file_only: bool,
    /// A warning that the identity files on disk cannot be loaded, so that the next start would fail.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub identity: Option<String>,
    /// A warning that the node refuses all users, because it has no keys of their login provider.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub users: Option<String>,
    /// A warning that another cluster has used an address of this one in the last 15 s.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub other_cluster: Option<String>,
    /// The seats whose nodes this leader has refused recently, because no operator has opened them. A seat is a
    /// stable position in the cluster, whose node gets a new id with each new data directory.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub closed_seats: Vec<u64>,
    /// A warning that the disk is nearly full, or full.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk: Option<String>,
    /// A warning that the certificate of this node expires within 30 days, or has expired.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate: Option<String>,
    /// Result of the newest consistency check.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consistency_check: Option<ConsistencyCheckStatus>,
    /// The newest reports of the backup since the node started.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub backup: Vec<ReceivedBackupReport>,
    /// An archive to which a backup has copied this cluster. Unlike the reports, this outlives a restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup_archive: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub busy: Option<BusyStatus>,
    /// Names the costliest function and caller, if the module runs for much of the time but the node is not busy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub load: Option<String>,
    /// A sentence for each function that has recently trapped or hit a limit, and for each timer that has failed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failures: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub paused: Vec<PausedFunction>,
    /// True if the operator who has asked may not change the cluster, as for a viewer.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub read_only: bool,
    /// Absent in older releases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub offer: Option<Offer>,
}

/// The module takes so much time that calls wait. The fields name the function and the caller that take the most.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BusyStatus {
    pub message: String,
    pub kind: String,
    pub function: String,
    pub caller: String,
}

impl BusyStatus {
    /// Returns the verdict as a [`Health::problem`].
    pub fn to_problem(&self) -> String {
        format!("busy: {}", self.message)
    }
}

/// The result of a consistency check, which compares the stored data of all nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct ConsistencyCheckStatus {
    /// The entry at which the nodes were compared.
    #[serde(with = "text")]
    pub index: u64,
    pub outcome: ConsistencyOutcome,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ConsistencyOutcome {
    Agrees,
    /// The data of this node differs from that of a majority.
    Differs,
    /// Nodes differ, and no majority has the same data.
    Undecided,
    #[serde(untagged)]
    Unknown(String),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    Leader,
    Follower,
    Candidate,
    /// Receives the log and has no vote.
    Learner,
    /// Has stopped, or is not part of a cluster yet.
    Stopped,
    /// A role of a later release.
    #[serde(other)]
    Unknown,
}

/// The active module.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct ModuleStatus {
    pub name: String,
    pub version: String,
    pub hash: String,
    /// The version of the module's data format.
    pub state_version: u32,
}

/// A member of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct MemberInfo {
    #[serde(with = "text")]
    pub id: u64,
    /// Random id of the data directory, in hexadecimal.
    pub incarnation: String,
    /// Address for other nodes.
    pub raft: String,
    /// Address for clients.
    pub client: String,
    /// Address of the admin API, as `host:port`.
    pub admin: String,
    pub voter: bool,
}

/// The verdict on a node: it is healthy if it is part of a cluster that can serve, and takes new clients.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct Health {
    /// The leader, if the node is part of a cluster that can serve. It is not serialised, because [`Status::leader`]
    /// already has it.
    #[serde(skip)]
    pub leader: Option<u64>,
    /// The reason why the node is not healthy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// The part of `problem` that says why the node belongs to no cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub obstacle: Option<String>,
    pub voters: usize,
    /// Voters that answer this node, including itself.
    pub voters_answering: usize,
}

impl Health {
    pub fn starting() -> Self {
        Self { problem: Some("the node is still starting".to_owned()), ..Self::default() }
    }
}

/// The result of the checks of `/readyz`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadinessInfo {
    /// Empty if the node is ready.
    pub failed: Vec<FailedCheck>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedCheck {
    /// The name of the check, such as `linearizable_read`.
    pub name: String,
    pub reason: String,
}

/// The hash of the state at one log index.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct HashAt {
    /// The entry after which the state has this hash.
    #[serde(with = "text")]
    pub index: u64,
    /// Hexadecimal.
    pub hash: String,
}

/// The result of comparing one range of each member's stored data with the leader's.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct DiskComparison {
    /// The log entry of the comparison.
    #[serde(with = "text")]
    pub index: u64,
    /// The range ends with the last key.
    pub is_last: bool,
    #[serde(with = "text")]
    pub leader: u64,
    /// The ids of the members whose data differs from the leader's.
    pub different: Vec<String>,
    /// The reason for each member that was not compared, by its id.
    pub unread: BTreeMap<String, String>,
}
