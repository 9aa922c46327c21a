//! Tests that released interfaces still work: configuration keys, metrics, and the JSON of the CLI, the admin API and
//! the HTTP API.
//!
//! `tests/releases/` has a directory for each release, with what its program printed and answered.
//! `cli/src/compat/releases_test.rs` checks the command line and the names of errors.

mod configuration;
mod exchanges;
mod idempotency;
mod metrics;
mod readers;

use std::fs;

use quorate_tests::release;

/// Reads a file that a release has written.
fn golden(version: &str, file: &str) -> String {
    fs::read_to_string(release::directory(version).join(file)).unwrap()
}
