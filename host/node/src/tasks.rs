//! The background tasks of a running node. `RaftGroup::run` starts them.

pub(crate) mod access;
pub(crate) mod consistency_checker;
pub(crate) mod contact;
pub(crate) mod disk_watch;
pub(crate) mod election_log;
pub(crate) mod formation;
mod gauges;
pub(crate) mod hurry;
pub(crate) mod job_metrics;
pub(crate) mod leadership;
pub(crate) mod level_upgrade;
mod log_purge;
pub(crate) mod maintenance;
pub(crate) mod members;
pub(crate) mod migration_steps;
mod old_entries;
pub(crate) mod roll_call;
pub(crate) mod split_steps;
