//! Checks that `cargo run` and `cargo test -p CRATE` compile nothing that `cargo test` has compiled already.
//!
//! Builds share a crate only if they give it the same features. `tools/features/Cargo.toml` turns them on.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result, ensure};
use quorate_toolchain::process;
use serde::Deserialize;
use serde_json::Value;

use crate::workspace;

/// The output of cargo's `--unit-graph`.
#[derive(Deserialize)]
struct UnitGraph {
    units: Vec<Unit>,
    /// Positions in `units`.
    roots: Vec<usize>,
}

/// A run of the compiler, or of a build script.
#[derive(Deserialize)]
struct Unit {
    pkg_id: String,
    target: UnitTarget,
    features: Vec<String>,
    dependencies: Vec<UnitDependency>,
}

#[derive(Deserialize)]
struct UnitTarget {
    kind: Vec<String>,
}

#[derive(Deserialize)]
struct UnitDependency {
    index: usize,
}

/// Cargo chooses the features of a package twice: once for programs, and once for macros and build scripts.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct PackageUse {
    package: String,
    is_for_build: bool,
}

pub(crate) fn check() -> Result<()> {
    let in_workspace = features_in(&["test"])?;
    let members = members()?;
    // `cargo run` cannot print its plan, which is that of this command.
    let mut commands = vec![["build", "--bin", "quorate"]];
    commands.extend(members.iter().map(|member| ["test", "--package", member]));
    let mut problems = BTreeMap::new();
    for command in commands {
        for (used, features) in features_in(&command)? {
            if let Some(wanted) = in_workspace.get(&used).filter(|wanted| **wanted != features) {
                let table = if used.is_for_build { "build-dependencies" } else { "dependencies" };
                let name = used.package.rsplit('/').next().unwrap_or_default();
                let command = command.join(" ");
                let problem = format!("  [{table}] {name} needs {wanted:?} for `cargo {command}`");
                problems.entry(used).or_insert(problem);
            }
        }
    }
    ensure!(
        problems.is_empty(),
        "these crates would be compiled twice:\n{}\nhint: give them these features in \
         tools/features/Cargo.toml, and let each crate with tests depend on quorate-features. A crate \
         of this workspace gets them in the dev-dependencies of the tested crate.",
        Vec::from_iter(problems.into_values()).join("\n")
    );
    Ok(())
}

fn members() -> Result<Vec<String>> {
    let arguments = ["metadata", "--no-deps", "--format-version", "1"];
    let metadata: Value = process::read(workspace::cargo().args(arguments))?.parse()?;
    let packages = metadata["packages"].as_array().context("cargo lists no packages")?;
    Ok(packages.iter().filter_map(|package| package["name"].as_str()).map(str::to_owned).collect())
}

/// Returns the features with which a cargo command would compile each package. Compiles nothing.
fn features_in(command: &[&str]) -> Result<BTreeMap<PackageUse, Vec<String>>> {
    let mut cargo = workspace::cargo();
    // No stable command tells the features for programs from those for build scripts.
    cargo.env("RUSTC_BOOTSTRAP", "1").args(command).args(["--unit-graph", "-Zunstable-options"]);
    let graph: UnitGraph = serde_json::from_str(&process::read(&mut cargo)?)?;

    let mut features = BTreeMap::new();
    let mut visited = BTreeSet::new();
    let mut pending: Vec<_> = graph.roots.iter().map(|root| (*root, false)).collect();
    while let Some((position, is_below_build)) = pending.pop() {
        let unit = &graph.units[position];
        let is_kind = |kind| unit.target.kind.iter().any(|own| own == kind);
        let is_script = is_kind("custom-build");
        let is_for_build = is_below_build || is_script || is_kind("proc-macro");
        if !visited.insert((position, is_for_build)) {
            continue;
        }
        // A build script has the features of its package, which has an entry already.
        if !is_script {
            let used = PackageUse { package: unit.pkg_id.clone(), is_for_build };
            features.insert(used, unit.features.clone());
        }
        pending.extend(unit.dependencies.iter().map(|dependency| (dependency.index, is_for_build)));
    }
    Ok(features)
}
