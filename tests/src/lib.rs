//! Shared code of all tests, of `cargo xtask demo` and of the measurements.
//!
//! [`Cluster`] adds to the processes of `quorate-cluster` what only Quorate's own tests need.
//! If a test panics, it prints the logs of the nodes and keeps their data. [`Servers`]
//! simulates several machines, each with its own network and files.
//!
//! This library does not link the code of the node, so the tests of any crate can use it. Nodes in
//! memory are in `tests/nodes/memory/`.

pub mod authority;
mod binary;
mod cluster;
pub mod events;
pub mod fuzz;
pub mod judge;
pub mod kv;
pub mod postgres;
mod probe;
mod process;
pub mod release;
mod servers;
mod skip;
mod sockets;
pub mod state_store;
pub mod tally;
pub mod till;
mod tls;
mod usage;
mod wait;

pub use binary::{
    QUICK_BUILD, build_optimised_binary, quorate_binary, released_binary, released_sources,
};
pub use cluster::{Cluster, NEEDS_OPERATOR, Settings, generate_identity};
pub use probe::Probe;
pub use process::{Process, quorate, succeed};
pub use quorate_cluster::processes::DEADLINE;
pub use quorate_cluster::{HashAt, Metrics, NodeStatus};
pub use servers::Servers;
pub use skip::skipped;
pub use sockets::{connections, free_port, free_ports, raise_descriptor_limit, request};
pub use usage::Usage;
pub use wait::{wait_for, wait_until};
