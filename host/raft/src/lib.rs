//! Replicates the log with openraft, and applies committed entries to the state.
//!
//! This crate is internal: its API may change in any release.
//!
//! # Optimisations
//!
//! - The leader runs an entry while it is replicated, and holds the results until the commit (`machine/early_run.rs`).
//!   It publishes the writes of a small entry without waking the apply thread again.
//! - A busy leader batches its commits, and the entries for a follower that the majority does not need
//!   (`network/pacing.rs`).
//! - A follower writes all appends that have arrived during one sync with the next (`network/append_pipeline.rs`).

pub mod cluster_time;
pub mod encoding;
mod handle;
pub mod local_node;
mod log_storage;
pub mod machine;
pub mod membership;
pub mod network;
pub mod rpc;
pub mod runtime;
pub mod start;
mod timing;
pub mod types;

pub use handle::{
    Consensus, Leadership, NodeFailure, NotConfirmed, NotLeader, PeerReport, PeerReports, Proposal,
    ProposeError, RaftRole, Status, Stopped,
};
pub use timing::Timing;
