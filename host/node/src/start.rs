//! The steps that a node takes before it serves.

pub(crate) mod config_check;
pub(crate) mod file_descriptors;
pub(crate) mod join;
pub(crate) mod log_replay;
pub(crate) mod memory_budget;
pub(crate) mod stale_data_check;
