//! Checks the workflows for GitHub Actions, which no test can run.

use std::fs;
use std::process::Command;

use quorate_tests::{skipped, succeed};

#[test]
#[ignore = "soak"]
fn actionlint_accepts_the_workflows() {
    if Command::new("actionlint").arg("--version").output().is_err() {
        skipped("the workflows: actionlint is not installed");
        return;
    }
    let workflows = concat!(env!("CARGO_MANIFEST_DIR"), "/../.github/workflows");
    let workflows = fs::read_dir(workflows).unwrap().map(|file| file.unwrap().path());
    succeed(Command::new("actionlint").args(workflows));
}
