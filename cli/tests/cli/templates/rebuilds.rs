//! Checks that a build compiles nothing twice, and which of cargo's settings reach a module.
//!
//! The crates have no dependencies but each other, so that they build in a moment. Nodes would refuse the results.

use std::fs;
use std::path::Path;
use std::process::Command;

const WORKSPACE: &str = "[workspace]\nmembers = [\"shared\", \"one\", \"two\"]\nresolver = \"3\"\n";
const MODULE: &str =
    "[lib]\ncrate-type = [\"cdylib\"]\n[dependencies]\nshared = { path = \"../shared\" }\n";

fn write(path: &Path, text: &str) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, text).unwrap();
}

/// Creates the modules `one` and `two`, which use the crate `shared`.
fn create_workspace(root: &Path) {
    write(&root.join("Cargo.toml"), WORKSPACE);
    for (name, rest) in [("shared", ""), ("one", MODULE), ("two", MODULE)] {
        let manifest = format!("[package]\nname = \"{name}\"\nedition = \"2024\"\n{rest}");
        write(&root.join(name).join("Cargo.toml"), &manifest);
        write(&root.join(name).join("src/lib.rs"), "");
    }
}

/// Builds a module, and returns the names of the crates that cargo has compiled.
fn build(root: &Path, package: &str, target: &Path) -> Vec<String> {
    let output = Command::new(env!("CARGO_BIN_EXE_quorate"))
        .args(["module", "build", "--offline", "--package", package])
        .current_dir(root)
        .env("CARGO_TARGET_DIR", target)
        .env("CARGO_TERM_COLOR", "never")
        .env("RUSTFLAGS", "--cfg=for_this_machine")
        .output()
        .unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(errors.contains("Finished"), "{errors}");
    let compiled = errors.lines().filter_map(|line| line.trim().strip_prefix("Compiling "));
    compiled.map(|rest| rest.split(' ').next().unwrap().to_owned()).collect()
}

#[test]
#[ignore = "soak"]
fn modules_and_workspaces_keep_each_others_builds() {
    let directory = tempfile::tempdir().unwrap();
    let [first, second, target] =
        ["first", "second", "target"].map(|name| directory.path().join(name));
    create_workspace(&first);
    create_workspace(&second);
    assert_eq!(build(&first, "one", &target), ["shared", "one"]);
    assert_eq!(build(&first, "two", &target), ["two"]);
    assert_eq!(build(&second, "one", &target), ["shared", "one"]);
    assert_eq!(build(&first, "one", &target), [""; 0]);
}

#[test]
#[ignore = "soak"]
fn only_settings_for_the_target_of_modules_apply() {
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path();
    create_workspace(root);
    let config = "[build]\nincremental = true\nrustflags = [\"--cfg=for_this_machine\"]\n\
                  [target.wasm32-unknown-unknown]\nrustflags = \"--cfg=for_modules\"\n";
    write(&root.join(".cargo/config.toml"), config);
    let source = "#![allow(unexpected_cfgs)]\n\
                  const _: () = assert!(cfg!(for_modules) && !cfg!(for_this_machine));\n\
                  const _: () = assert!(cfg!(getrandom_backend = \"custom\"));";
    write(&root.join("shared/src/lib.rs"), source);
    build(root, "one", &root.join("target"));
    let incremental = root.join("target/quorate/wasm32-unknown-unknown/release/incremental");
    assert_eq!(fs::read_dir(incremental).into_iter().flatten().count(), 0);
}
