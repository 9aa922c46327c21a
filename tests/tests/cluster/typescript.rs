//! Modules in TypeScript. A debug build compiles QuickJS for half a minute, so all tests that run such a
//! module are long ones.

mod clusters;
pub(crate) mod project;
mod tools;

use std::path::{Path, PathBuf};

use self::project::{Project, node_modules, succeeded};

fn guest_js() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../guest-js")
}

#[test]
fn library_and_build_have_correct_types() {
    let Some(copy) = Project::copy_of_guest_js() else { return };
    for project in ["tsconfig.json", "runtime/jsconfig.json"] {
        succeeded(copy.tool("tsc").args(["--noEmit", "--project", project]));
    }
}

#[test]
fn library_and_build_pass_the_linter() {
    let Some(copy) = Project::copy_of_guest_js() else { return };
    succeeded(copy.tool("biome").args(["check", "--error-on-warnings"]));
}

#[test]
fn runtime_passes_its_tests() {
    if node_modules().is_some() {
        let tests = guest_js().join("runtime/runtime.test.mjs");
        succeeded(std::process::Command::new("node").arg("--test").arg(tests));
    }
}

#[test]
#[ignore = "soak"]
fn library_passes_its_tests() {
    let Some(copy) = Project::copy_of_guest_js() else { return };
    succeeded(copy.quorate(&["module", "test"]).env("QUORATE_REPOSITORY", guest_js().join("..")));
}
