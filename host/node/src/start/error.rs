//! The reasons why a node does not start.

use std::io;

use quorate_core::state::Fault;
use quorate_gateway::genesis::UnusableModule;
use quorate_network::identity::IdentityError;
use quorate_raft::types::NodeId;
use quorate_storage::{log, state};

use super::exclusion::Exclusion;

/// A node did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// An address cannot be bound.
    #[error("cannot listen for {what}: {reason}")]
    Bind {
        /// `clients`, `HTTP clients`, `nodes`, `operators`, `monitoring` or `the leader proxy`.
        what: &'static str,
        /// The address and the cause.
        reason: String,
    },
    /// The data directory cannot be used.
    #[error("cannot use {reason}")]
    DataDir {
        /// The file or directory, and the cause.
        reason: String,
    },
    /// The host cannot run modules.
    #[error(transparent)]
    Engine(Fault),
    /// The certificates and keys in `security.identity` or `users.keys` cannot be used.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// A new cluster needs a first module, and the configured one cannot be used.
    #[error(transparent)]
    Genesis(#[from] UnusableModule),
    #[error(transparent)]
    Log(#[from] log::Error),
    #[error(transparent)]
    State(#[from] state::OpenError),
    /// The state has applied entries beyond the end of the log.
    #[error(
        "state.redb has applied entry {applied}, but raft.redb ends at entry {last}. The files do \
         not belong together: put back those that this node wrote last"
    )]
    StateAhead { applied: u64, last: u64 },
    /// The data of this node differs from that of a majority.
    #[error(transparent)]
    Differs(Fault),
    #[error(
        "state.redb exists, but raft.redb is missing. Put the newest raft.redb back. Without it, \
         this node has forgotten its votes and the last commands, and cannot take part any more"
    )]
    NoLog,
    #[error(transparent)]
    Excluded(#[from] Exclusion),
    /// The data directory belongs to a different *seat*. A seat is a stable position in the cluster, whose node gets a
    /// new id with each new data directory.
    #[error(
        "node.seat is {seat}, but the data directory is that of node {node}. Correct node.seat, or put \
         the data directory of this seat back"
    )]
    OtherSeat { node: NodeId, seat: u64 },
    /// The data directory is that of a node without a seat, whose id ends in 000.
    #[error(
        "node {node} fits no seat, because a seat is the last three digits of an id, and there is no seat 0. \
         Keep node.id here. Add a node in a free seat, and then remove this one; see \"Move to seats\" in the manual"
    )]
    FitsNoSeat { node: NodeId },
    /// The ids of two members without seats have the same last three digits.
    #[error(
        "nodes {node} and {other} would share a seat, because their ids have the same last three digits. \
         Keep node.id on both. Add a node in a free seat, and then remove one of them; see \"Move to seats\" in the manual"
    )]
    SharedSeat { node: NodeId, other: NodeId },
    /// An earlier process has left a marker file that forbids the use of this data directory. Either a restore did not
    /// finish there, or the node has formed a cluster at an address where a different cluster has a member.
    #[error("{0}")]
    Marked(&'static str),
    /// An earlier process has met a leader that lacks committed entries.
    #[error("{0}")]
    EntriesLost(Fault),
    #[error("cannot apply the committed entries of the log: {0}")]
    Replay(Fault),
    #[error("cannot start consensus: {0}")]
    Consensus(quorate_raft::start::RaftStartError),
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl StartError {
    /// Returns true if the node would fail the same way at every start, until an operator acts.
    pub fn needs_operator(&self) -> bool {
        match self {
            Self::Identity(_)
            | Self::Genesis(_)
            | Self::StateAhead { .. }
            | Self::Differs(_)
            | Self::NoLog
            | Self::Excluded(_)
            | Self::OtherSeat { .. }
            | Self::FitsNoSeat { .. }
            | Self::SharedSeat { .. }
            | Self::Marked(_)
            | Self::EntriesLost(_) => true,
            Self::Log(error) => matches!(
                error,
                log::Error::Damaged { .. }
                    | log::Error::Format { .. }
                    | log::Error::Gap { .. }
                    | log::Error::OtherNode { .. }
                    | log::Error::OtherIncarnation { .. }
                    | log::Error::OtherCluster { .. }
            ),
            Self::State(error) => matches!(
                error,
                state::OpenError::Damaged { .. }
                    | state::OpenError::Format { .. }
                    | state::OpenError::Identity { .. }
            ),
            Self::Replay(fault) => fault.needs_operator,
            // This kind means that a file is damaged.
            Self::Io(error) => error.kind() == io::ErrorKind::InvalidData,
            Self::Bind { .. } | Self::DataDir { .. } | Self::Engine(_) | Self::Consensus(_) => {
                false
            }
        }
    }
}
