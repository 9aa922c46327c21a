//! The public API against nodes that the tests play.

#![allow(clippy::unwrap_used, reason = "a failed test panics")]

mod client;
mod observation;
mod partitions;
mod support;
mod transports;
mod zmq;
