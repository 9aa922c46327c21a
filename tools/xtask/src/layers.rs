//! Checks that the crates of the product depend on each other only as [`PERMITTED`] says, and on libraries as
//! [`OWNERS`] says.

use std::path::PathBuf;

use anyhow::{Result, ensure};
use quorate_toolchain::process;
use serde::Deserialize;

use crate::workspace;

/// Each crate without its prefix `quorate-`, and the crates that it may depend on. A row can name only earlier rows,
/// and `*` stands for all of these. Tests may depend on any crate.
const PERMITTED: &[(&str, &str)] = &[
    // The bytes that all share.
    ("protocol", ""),
    ("zmtp", ""),
    ("layout", ""),
    // The library for modules.
    ("guest-macros", ""),
    ("guest", "guest-macros layout"),
    // The client.
    ("client", "guest layout protocol zmtp"),
    // The parts of a node.
    ("core", "layout protocol"),
    ("schema", "core layout"),
    ("upgrade", "core layout schema"),
    ("engine", "core protocol"),
    ("runtime", "protocol"),
    ("network", "core protocol runtime zmtp"),
    ("storage", "core runtime"),
    ("raft", "core network runtime storage zmtp"),
    ("gateway", "core engine layout protocol raft runtime schema storage zmtp"),
    ("http", "client core gateway layout network protocol raft runtime schema storage zmtp"),
    ("admin-api", "core layout schema upgrade"),
    ("rows", "admin-api core layout protocol schema upgrade"),
    (
        "deployment",
        "admin-api core engine gateway layout protocol raft rows runtime schema storage upgrade zmtp",
    ),
    (
        "node",
        "admin-api core deployment engine gateway http layout network protocol raft rows runtime schema storage upgrade zmtp",
    ),
    // The tests of a module.
    ("sim", "core engine guest layout protocol schema upgrade"),
    ("cluster", "client guest"),
    // The programs beside a node.
    ("operator", "admin-api client core guest layout network protocol rows runtime schema zmtp"),
    (
        "backup",
        "admin-api core deployment engine layout network operator raft rows runtime storage upgrade",
    ),
    ("mirror", "backup core engine layout rows runtime schema upgrade"),
    // The command line.
    ("generator", "core layout schema"),
    ("toolchain", ""),
    ("quorate", "*"),
];

/// Libraries that only one crate may use, each with that crate.
const OWNERS: [(&str, &str); 5] = [
    ("openraft", "raft"),
    ("opentelemetry-otlp", "node"),
    ("redb", "storage"),
    ("wasmtime", "engine"),
    ("zeromq", "client"),
];

/// The crates in these directories are not part of the product.
const OTHER_DIRECTORIES: [&str; 3] = ["modules", "tests", "tools"];

/// The output of `cargo metadata`.
#[derive(Deserialize)]
struct Metadata {
    packages: Vec<Package>,
}

#[derive(Deserialize)]
struct Package {
    name: String,
    manifest_path: PathBuf,
    dependencies: Vec<Dependency>,
}

#[derive(Deserialize)]
struct Dependency {
    name: String,
    /// `dev`, `build`, or none.
    kind: Option<String>,
    /// Only a crate of this workspace has a path.
    path: Option<PathBuf>,
}

pub(crate) fn check() -> Result<()> {
    let arguments = ["metadata", "--no-deps", "--format-version", "1"];
    let metadata: Metadata =
        serde_json::from_str(&process::read(workspace::cargo().args(arguments))?)?;
    let others = OTHER_DIRECTORIES.map(|directory| workspace::root().join(directory));
    let mut problems = Vec::new();
    for package in metadata.packages {
        if others.iter().any(|directory| package.manifest_path.starts_with(directory)) {
            continue;
        }
        for Dependency { name, kind, path } in &package.dependencies {
            let user = short(&package.name);
            let is_refused = match path {
                Some(_) => !is_permitted(PERMITTED, user, short(name)),
                None => OWNERS.iter().any(|(library, owner)| library == name && *owner != user),
            };
            if is_refused && kind.as_deref() != Some("dev") {
                problems.push(format!("  {} depends on {name}", package.name));
            }
        }
    }
    ensure!(
        problems.is_empty(),
        "refused dependencies (see {}):\n{}",
        file!(),
        problems.join("\n")
    );
    Ok(())
}

fn short(name: &str) -> &str {
    name.strip_prefix("quorate-").unwrap_or(name)
}

fn is_permitted(table: &[(&str, &str)], user: &str, dependency: &str) -> bool {
    let Some(row) = table.iter().position(|(name, _)| *name == user) else { return false };
    let (_, permitted) = table[row];
    let is_earlier = table[..row].iter().any(|(name, _)| *name == dependency);
    is_earlier && permitted.split(' ').any(|name| name == dependency || name == "*")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dependency_must_be_listed_and_earlier() {
        let table = [("a", "b"), ("b", "a"), ("c", "b"), ("d", "*")];
        for (user, dependency) in [("b", "a"), ("c", "b"), ("d", "a")] {
            assert!(is_permitted(&table, user, dependency), "{user} on {dependency}");
        }
        for (user, dependency) in [("a", "b"), ("c", "a"), ("d", "new"), ("new", "a")] {
            assert!(!is_permitted(&table, user, dependency), "{user} on {dependency}");
        }
    }

    #[test]
    fn workspace_has_only_permitted_dependencies() {
        check().unwrap();
    }
}
