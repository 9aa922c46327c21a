//! Generates the keys, certificates and configuration files of a cluster.

pub(crate) mod authority;
pub(crate) mod client_folder;
pub(crate) mod cluster_folder;
mod files;
pub(crate) mod kubernetes;
pub(crate) mod node_config;
pub(crate) mod seat_config;
pub(crate) mod shared_settings;
