//! The base of all parts of a node: [`drive`] has the clock, randomness, tasks and threads,
//! [`metrics`] has the counters that operators can read, and [`spans`] records traces.
//!
//! A simulation replaces the clock and runs the tasks of a whole cluster on one thread.
//!
//! This crate is internal: its API may change in any release.

pub mod build;
pub mod drive;
pub mod error_chain;
pub mod metrics;
mod process;
pub mod spans;
pub mod text;
