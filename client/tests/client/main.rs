//! Tests the public API of the client. No cluster runs: the tests play the nodes themselves.

#![allow(clippy::unwrap_used, reason = "a failed test panics")]

mod client;
mod deadline;
mod idempotent;
mod observation;
mod partitions;
mod support;
mod transports;
mod typed;
mod zmq;
