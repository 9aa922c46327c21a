//! Tests of the work queue, natively and as WebAssembly.

#![allow(clippy::unwrap_used, reason = "tests")]

mod support;

#[path = "work_queue/assignment.rs"]
mod assignment;

#[path = "work_queue/limits.rs"]
mod limits;

#[path = "work_queue/payloads.rs"]
mod payloads;

#[path = "work_queue/results.rs"]
mod results;
