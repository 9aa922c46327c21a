//! Tests of the engine with modules in text format.

#![allow(
    clippy::unwrap_used,
    unreachable_pub,
    reason = "a test may panic, and its helpers are public to each other"
)]

mod admission;
mod bombs;
mod cache;
mod calls;
mod common;
mod constants;
mod determinism;
mod generated;
mod instantiation;
mod isolation;
mod profile;
mod queries;
mod reached_limits;
mod store;
mod templates;
mod variables;
