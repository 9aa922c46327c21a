//! Shared code of all tests, of `cargo xtask demo` and of the measurements.
//!
//! [`Cluster`] starts, stops and kills `quorate serve` processes on this machine, and reads their
//! admin API. If a test panics, it prints the logs of the nodes and keeps their data. [`Servers`]
//! simulates several machines, each with its own network and files.
//!
//! This library does not link the code of the node, so the tests of any crate can use it. Nodes in
//! memory are in `tests/nodes/memory/`.

pub mod authority;
mod binary;
mod cluster;
pub mod declare;
pub mod events;
pub mod fuzz;
mod http;
pub mod kv;
mod node;
mod ports;
mod probe;
mod process;
pub mod release;
mod servers;
mod skip;
mod sockets;
mod status;
pub mod tally;
pub mod till;
mod wait;

pub use binary::{
    QUICK_BUILD, build_optimised_binary, quorate_binary, released_binary, released_sources,
};
pub use cluster::{Cluster, Settings};
pub use http::request;
pub use node::{NEEDS_OPERATOR, Usage};
pub use ports::free_ports;
pub use probe::Probe;
pub use process::{Process, quorate, succeed};
pub use servers::Servers;
pub use skip::skipped;
pub use sockets::raise_descriptor_limit;
pub use status::{HashAt, Metrics, NodeStatus};
pub use wait::{DEADLINE, wait_for, wait_until};
