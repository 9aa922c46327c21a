//! Tests that released interfaces still work: configuration keys, metrics, and the JSON of the CLI, the admin API and
//! the HTTP API.
//!
//! The directory of the last release in `tests/releases/` has what its program printed and answered.
//! `cli/src/command_line/releases_test.rs` checks the command line and the names of errors.

mod configuration;
mod exchanges;
mod idempotency;
mod metrics;
mod readers;
