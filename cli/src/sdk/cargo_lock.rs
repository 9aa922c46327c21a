//! Updates a `Cargo.lock` for a new SDK. Each crate keeps its version, unless the SDK needs a later one.
//!
//! A build would fail in that case, and a plain `cargo update` would raise all versions. But `cargo update --package`
//! treats the dependencies of that package just as we need. So the lock gets a placeholder that depends on every crate,
//! and cargo removes the placeholder while it updates it.

use std::fs;
use std::path::Path;

use quorate_toolchain::process;
use serde::Deserialize;

use super::{Edits, REGISTRY_INDEX};

const PLACEHOLDER: &str = "quorate-placeholder";

#[derive(Deserialize)]
struct Lock {
    #[serde(default)]
    package: Vec<LockedPackage>,
}

#[derive(Deserialize)]
struct LockedPackage {
    name: String,
    version: String,
    /// `None` for a crate with a path.
    source: Option<String>,
}

/// Updates the lock of the workspace `root`, if it has one. Uses the network only if cargo's cache is not enough.
/// A failure is only a warning, because the other files are right, and the user can repeat this step. Blocks.
pub(crate) fn update(root: &Path) {
    let path = root.join("Cargo.lock");
    let Ok(lock) = fs::read_to_string(&path) else { return };
    if let Err(cause) = update_with_placeholder(root, &path, &lock) {
        eprintln!(
            "warning: cannot update {}\n{}\n  hint: remove the cause, and run `quorate module update-sdk`",
            path.display(),
            cause.trim_end()
        );
    }
}

fn update_with_placeholder(root: &Path, path: &Path, lock: &str) -> Result<(), String> {
    let placeholder = placeholder(lock).map_err(|error| error.to_string())?;
    let mut edits = Edits::default();
    edits.write(path, format!("{lock}\n{placeholder}")).map_err(|error| error.text(false))?;
    run_cargo(root, &["--offline"]).or_else(|_| run_cargo(root, &[]))?;
    edits.keep();
    Ok(())
}

fn placeholder(lock: &str) -> Result<String, toml::de::Error> {
    let mut dependencies = Vec::new();
    for LockedPackage { name, version, source } in toml::from_str::<Lock>(lock)?.package {
        // An interrupted update has left its placeholder, which then still serves.
        if name == PLACEHOLDER {
            return Ok(String::new());
        }
        if let Some(source) = source.filter(|source| source.starts_with("registry+")) {
            dependencies.push(format!("{name} {version} ({source})"));
        }
    }
    Ok(format!(
        "[[package]]\nname = \"{PLACEHOLDER}\"\nversion = \"0.0.0\"\n\
         source = \"registry+{REGISTRY_INDEX}\"\ndependencies = {}\n",
        toml::Value::from(dependencies)
    ))
}

/// Fails with the messages of cargo.
fn run_cargo(root: &Path, options: &[&str]) -> Result<(), String> {
    let mut cargo = process::cargo(root);
    cargo.args(["update", "--quiet", "--package", PLACEHOLDER]).args(options);
    let output = cargo.output().map_err(|error| format!("cannot run cargo: {error}"))?;
    if output.status.success() {
        return Ok(());
    }
    Err(String::from_utf8_lossy(&output.stderr).into_owned())
}
