//! Clusters of real `quorate serve` processes, for tests, for `cargo xtask demo` and for
//! measurements.
//!
//! [`Cluster`] starts, stops and kills nodes on this computer, and reads their admin API. If a test
//! panics, it prints the logs of the nodes and keeps their data. [`Servers`] have networks and files of
//! their own.
//!
//! This crate does not link the code of the node.

mod binary;
mod cluster;
mod example;
mod http;
pub mod kv;
mod node;
mod ports;
mod servers;
mod skip;
mod sockets;
mod status;
mod wait;

pub use binary::{Profile, quorate_binary, released_binary};
pub use cluster::{Cluster, Settings};
pub use example::run_example;
pub use node::{NEEDS_OPERATOR, Usage};
pub use servers::Servers;
pub use skip::skipped;
pub use status::{HashAt, Metrics, NodeStatus};
pub use wait::{DEADLINE, wait_for};

/// Documentation tests compile the programs of docs/client.md.
#[cfg(doctest)]
#[doc = include_str!("../../docs/client.md")]
struct ClientPrograms;
