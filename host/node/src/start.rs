//! The steps that a node takes before it serves.
//!
//! [`Node`](crate::Node) opens its `resources` and binds its `listeners`. Its
//! [`RaftGroup`](crate::RaftGroup) then opens the files and starts `consensus`.

pub(crate) mod config_check;
pub(crate) mod consensus;
pub(crate) mod error;
pub(crate) mod exclusion;
pub(crate) mod file_descriptors;
mod genesis;
pub(crate) mod listeners;
mod log_replay;
pub(crate) mod memory_budget;
pub(crate) mod resources;
pub(crate) mod seat;
pub(crate) mod stale_data_check;
