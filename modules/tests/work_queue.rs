//! Tests of the work queue, natively and as WebAssembly.

#![allow(clippy::unwrap_used, reason = "tests")]

mod assignment;
mod histories;
mod limits;
mod model;
mod payloads;
mod results;
mod steps;
mod support;
