//! Configuration keys, metrics, and the JSON of the CLI, the admin API and the HTTP API.
//!
//! `interfaces/` has a folder for each release, with what its program printed and answered.
//! `cli/src/compat/releases_test.rs` checks the command line and the names of errors.

mod configuration;
mod exchanges;
mod idempotency;
mod metrics;
mod readers;

use std::fs;
use std::path::{Path, PathBuf};

const RELEASES: [&str; 2] = ["ed451dc", "386b63d"];

/// Returns the path of a recording, or of a released module.
fn path(release: &str, file: &str) -> PathBuf {
    let is_module = file.ends_with(".wasm");
    let folder =
        if is_module { "../modules/releases" } else { "tests/cluster/releases/interfaces" };
    Path::new(env!("CARGO_MANIFEST_DIR")).join(folder).join(release).join(file)
}

fn golden(release: &str, file: &str) -> String {
    fs::read_to_string(path(release, file)).unwrap()
}
