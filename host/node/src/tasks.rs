//! The background tasks of a running node.

pub(crate) mod consistency_checker;
pub(crate) mod contact;
pub(crate) mod election_log;
pub(crate) mod formation;
pub(crate) mod level_upgrade;
mod log_purge;
pub(crate) mod maintenance;
pub(crate) mod members;
pub(crate) mod migration_steps;
