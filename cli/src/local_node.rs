//! Nodes in this process, and the files of nodes on this machine.

pub(crate) mod config;
pub(crate) mod data_dir;
pub(crate) mod errors;
pub(crate) mod runtime;
