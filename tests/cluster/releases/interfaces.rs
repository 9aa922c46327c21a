//! Tests that released interfaces still work: configuration keys, metrics, and the JSON of the CLI, the admin API and
//! the HTTP API.
//!
//! `tests/releases/` has a directory for each release, with what its program printed and answered.
//! The directories of 0.1.0 and 0.1.1 are in `interfaces/`, under their commits.
//! `cli/src/compat/releases_test.rs` checks the command line and the names of errors.

mod configuration;
mod exchanges;
mod idempotency;
mod metrics;
mod readers;

use std::fs;
use std::path::{Path, PathBuf};

use quorate_tests::release;

/// The commits of 0.1.0 and 0.1.1.
const FIRST_RELEASES: [&str; 2] = ["ed451dc", "386b63d"];

fn releases() -> Vec<String> {
    FIRST_RELEASES.map(str::to_owned).into_iter().chain(release::versions()).collect()
}

/// Returns the path of a release's file: recorded output, or a module.
fn path(release: &str, file: &str) -> PathBuf {
    let is_module = file.ends_with(".wasm");
    if !FIRST_RELEASES.contains(&release) {
        return release::directory(release).join(if is_module { "modules" } else { "" }).join(file);
    }
    let folder =
        if is_module { "../modules/releases" } else { "../tests/cluster/releases/interfaces" };
    Path::new(env!("CARGO_MANIFEST_DIR")).join(folder).join(release).join(file)
}

/// Reads a file that a release has written.
fn golden(release: &str, file: &str) -> String {
    fs::read_to_string(path(release, file)).unwrap()
}
