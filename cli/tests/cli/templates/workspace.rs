//! Follows docs/build/workspaces.md in a workspace that has a crate and a profile of its own.

use std::fs;
use std::path::Path;
use std::process::Command;

use quorate_tests::succeed;

use super::documents::code_blocks;
use super::{CrateDir, cargo, quorate, succeeded, target_dir};

const PAGE: &str = include_str!("../../../../docs/build/workspaces.md");
/// A module with this profile would wrap its integers, and have no names in its backtraces.
const MANIFEST: &str = r#"[workspace]
members = ["crates/*"]
resolver = "3"

[profile.release]
opt-level = "z"
overflow-checks = false
strip = true
"#;

fn write(root: &Path, file: &str, text: &str) {
    fs::create_dir_all(root.join(file).parent().unwrap()).unwrap();
    fs::write(root.join(file), text).unwrap();
}

fn git(directory: &Path, line: &str) {
    let author = ["-c", "user.name=test", "-c", "user.email=test@example.org"];
    succeed(Command::new("git").args(author).args(line.split(' ')).current_dir(directory));
}

fn test_program(root: &Path, options: &[&str]) {
    let arguments = [&["test", "--package", "agent"], options].concat();
    let tested = succeeded("cargo test", &cargo(root, &arguments));
    assert!(tested.contains("visitor_is_greeted ... ok"), "{tested}");
}

/// Builds a module from outside its workspace, and returns its code.
fn build(parent: &Path, module: &str) -> Vec<u8> {
    succeeded("quorate module build", &quorate(parent, &["module", "build", "--offline", module]));
    fs::read(target_dir().join("visits.wasm")).unwrap()
}

#[test]
#[ignore = "soak"]
fn program_calls_two_modules_and_a_clone_builds_the_same_code() {
    let dir = CrateDir::lock();
    let root = &dir.folder;
    write(root, "Cargo.toml", MANIFEST);
    write(root, "crates/types/Cargo.toml", "[package]\nname = \"types\"\nedition = \"2024\"\n");
    write(root, "crates/types/src/lib.rs", "");
    for block in code_blocks(PAGE) {
        if let Some((_, file)) = block.kind.split_once(" file=") {
            write(root, file, &block.text);
        } else if block.kind == "sh" {
            for line in block.text.lines() {
                succeeded(line, &quorate(root, &line.split(' ').skip(1).collect::<Vec<_>>()));
            }
        }
    }
    test_program(root, &[]);
    let original = build(&dir.parent, "counter/crates/visits");

    for line in ["init", "add .", "commit --message all", "clone . ../clone"] {
        git(root, line);
    }
    // Neither the directory nor the profile of the workspace changes the module.
    let clone = dir.parent.join("clone");
    let manifest = fs::read_to_string(clone.join("Cargo.toml")).unwrap();
    write(&clone, "Cargo.toml", manifest.split_once("[profile.release]").unwrap().0);
    test_program(&clone, &["--locked"]);
    assert!(build(&dir.parent, "clone/crates/visits") == original, "the modules differ");
}
