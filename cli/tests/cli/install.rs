//! `cargo install --git` reads every `Cargo.toml` of a repository, and reports each invalid one.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

fn manifests(directory: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).unwrap().map(Result::unwrap) {
        let name = entry.file_name().to_string_lossy().into_owned();
        if name == "Cargo.toml" {
            found.push(entry.path());
        } else if entry.file_type().unwrap().is_dir()
            && !name.starts_with('.')
            && !["target", "node_modules"].contains(&name.as_str())
        {
            found.extend(manifests(&entry.path()));
        }
    }
    found
}

#[test]
fn cargo_can_read_every_manifest_of_the_repository() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let read = |manifest: &Path| {
        let mut cargo = Command::new(env!("CARGO"));
        cargo.args(["metadata", "--no-deps", "--format-version", "1", "--manifest-path"]);
        let output = cargo.arg(manifest).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    };
    let workspace = read(&root.join("Cargo.toml"));
    let manifests = manifests(root);
    assert!(manifests.contains(&root.join("cli/Cargo.toml")));
    for manifest in manifests.iter().filter(|it| !workspace.contains(it.to_str().unwrap())) {
        read(manifest);
    }
}
