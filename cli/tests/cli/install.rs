//! Checks that the CLI can be installed from this repository.
//!
//! `cargo install --git` reads every `Cargo.toml` of a repository, and reports each invalid one. That includes
//! manifests outside the workspace, which no build of the workspace reads.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Returns every `Cargo.toml` below `directory`. Skips hidden directories, build output and npm packages.
fn manifests(directory: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).unwrap().map(Result::unwrap) {
        let name = entry.file_name().to_string_lossy().into_owned();
        let is_skipped =
            name.starts_with('.') || ["target", "node_modules"].contains(&name.as_str());
        if name == "Cargo.toml" {
            found.push(entry.path());
        } else if entry.file_type().unwrap().is_dir() && !is_skipped {
            found.extend(manifests(&entry.path()));
        }
    }
    found
}

/// Returns the output of `cargo metadata`. Panics if cargo cannot read the manifest.
fn cargo_metadata(manifest: &Path) -> String {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["metadata", "--no-deps", "--format-version", "1", "--manifest-path"]);
    let output = cargo.arg(manifest).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn cargo_can_read_every_manifest_of_the_repository() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let workspace = cargo_metadata(&root.join("Cargo.toml"));
    let manifests = manifests(root);
    assert!(manifests.contains(&root.join("cli/Cargo.toml")));

    // Cargo has just read the members of the workspace. Let it read the other manifests too.
    for manifest in &manifests {
        let is_member = workspace.contains(manifest.to_str().unwrap());
        if !is_member {
            cargo_metadata(manifest);
        }
    }
}
