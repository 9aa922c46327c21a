//! Tests of modules in TypeScript. This file runs the checks and tests that `guest-sdk/typescript/` itself contains.
//!
//! Such a module includes QuickJS, and a debug build needs half a minute to compile it. So the ordinary tests run
//! modules only in the simulator and in `quorate dev`, which share the compiled code.

mod changes;
mod clusters;
mod deployments;
mod inspection;
mod invariants;
mod packages;
mod possible_losses;
pub(crate) mod project;
mod relay;
mod rollbacks;
mod row_upgrades;
mod test_clusters;
mod tools;
mod values;
mod verdicts;
mod webhooks;
mod workers;

use std::path::{Path, PathBuf};

pub(crate) use self::project::probe;
use self::project::{Project, succeeded};

/// Reads a setting of a random test from the environment.
pub(crate) fn number(variable: &str, default: u64) -> u64 {
    std::env::var(variable).map_or(default, |text| text.parse().expect("a number"))
}

fn guest_js() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../guest-sdk/typescript")
}

#[test]
#[ignore = "tools"]
fn library_and_build_have_correct_types() {
    let copy = Project::copy_of_guest_js();
    for project in ["tsconfig.json", "runtime/jsconfig.json"] {
        succeeded(copy.tool("tsc").args(["--noEmit", "--project", project]));
    }
}

#[test]
#[ignore = "tools"]
fn runtime_passes_its_tests() {
    let tests = guest_js().join("runtime/runtime.test.mjs");
    succeeded(std::process::Command::new("node").arg("--test").arg(tests));
}

#[test]
#[ignore = "soak"]
fn build_passes_its_tests() {
    let copy = Project::copy_of_guest_js();
    succeeded(copy.command("node").args(["--test", "runtime/build.test.mjs"]));
}

#[test]
#[ignore = "tools"]
fn fingerprints_pass_their_tests() {
    let copy = Project::copy_of_guest_js();
    succeeded(copy.command("node").args(["--test", "runtime/fingerprints.test.mjs"]));
}

#[test]
#[ignore = "tools"]
fn vendored_globals_are_made_from_the_pinned_packages() {
    let copy = Project::copy_of_guest_js();
    succeeded(copy.command("node").args(["runtime/vendor.mjs", "--check"]));
}

#[test]
#[ignore = "soak"]
fn library_passes_its_tests() {
    let copy = Project::copy_of_guest_js();
    succeeded(
        copy.quorate(&["module", "test"]).env("QUORATE_REPOSITORY", guest_js().join("../..")),
    );
}
