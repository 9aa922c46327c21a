//! The Quorate node: its configuration, its start and stop, its background tasks, and the HTTP API for operators.
//!
//! This crate is internal: its API may change in any release.

pub mod access;
pub mod admin;
mod compat;
pub mod config;
mod context;
mod data_dir;
mod failpoint;
mod health;
pub mod identity;
mod leader_proxy;
mod node;
mod raft_group;
pub mod repair;
mod settings;
mod span_export;
mod split_progress;
mod stalls;
mod start;
mod tasks;
mod waiting_messages;

pub use node::Node;
pub use quorate_raft::Timing;
pub use raft_group::RaftGroup;
pub use settings::{Environment, Settings, Tuning};
pub use start::config_check::{check_config, impossible_origins};
pub use start::error::StartError;
pub use start::exclusion::Exclusion;
pub use start::seat::id_in_seat;
pub use tasks::access::FollowedAccess;
pub use tasks::formation::{Formation, Obstacle};
pub use tasks::members::Members;

/// Stack size that each thread of a node's runtime needs, because these threads run the module's queries.
pub use quorate_engine::THREAD_STACK_BYTES;
