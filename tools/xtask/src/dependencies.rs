//! Checks the licence and the source of each crate in `Cargo.lock`.

use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use quorate_toolchain::process;
use serde_json::Value;
use spdx::{Expression, ParseMode};

use crate::workspace;

/// These licences ask only for a notice, which `packaging/notices` writes. So users may link Quorate's
/// libraries into any program.
const LICENCES: [&str; 12] = [
    "Apache-2.0",
    "BSD-2-Clause",
    "BSD-3-Clause",
    "BSL-1.0",
    "CC0-1.0",
    "CDLA-Permissive-2.0",
    "ISC",
    "MIT",
    "MIT-0",
    "NCSA",
    "Unicode-3.0",
    "Zlib",
];

/// The end of the address by which cargo names its default registry.
const DEFAULT_INDEX: &str = "/rust-lang/crates.io-index";

pub(crate) fn check() -> Result<()> {
    let arguments = ["metadata", "--locked", "--all-features", "--format-version", "1"];
    let metadata: Value = process::read(workspace::cargo().args(arguments))?.parse()?;
    let members = metadata["workspace_members"].as_array().context("cargo lists no members")?;
    let packages = metadata["packages"].as_array().context("cargo lists no packages")?;
    let dependencies = packages.iter().filter(|package| !members.contains(&package["id"]));
    let problems: Vec<String> = dependencies.filter_map(problem).collect();
    ensure!(
        problems.is_empty(),
        "refused dependencies (see {}):\n{}",
        file!(),
        problems.join("\n")
    );

    // This script fails if a crate lacks the text of its licence. No package could be built then.
    process::read(&mut Command::new(workspace::root().join("packaging/notices")))?;
    Ok(())
}

/// Returns the reason to refuse a package that `cargo metadata` lists, or `None` if it is acceptable.
fn problem(package: &Value) -> Option<String> {
    let text = |field: &str| package[field].as_str();
    let is_from_default_registry = text("source")
        .is_some_and(|source| source.starts_with("registry+") && source.ends_with(DEFAULT_INDEX));
    let problem = if is_from_default_registry {
        match text("license") {
            Some(licence) if is_allowed(licence) => return None,
            Some(licence) => format!("has the licence {licence}"),
            None => "names no licence".to_owned(),
        }
    } else {
        // A dependency on a path has no source.
        format!("comes from {}", text("source").or_else(|| text("manifest_path"))?)
    };
    Some(format!("  {} {} {problem}", text("name")?, text("version")?))
}

/// Returns true if the licences in [`LICENCES`] satisfy this SPDX expression, such as `MIT OR Apache-2.0`.
fn is_allowed(licence: &str) -> bool {
    // Old crates write `MIT/Apache-2.0`. An exception, such as LLVM's, only allows more.
    let Ok(expression) = Expression::parse_mode(licence, ParseMode::LAX) else { return false };
    expression.evaluate(|term| term.license.id().is_some_and(|id| LICENCES.contains(&id.name)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn problem_of(licence: Option<&str>, source: Option<&str>) -> Option<String> {
        problem(&json!({
            "name": "a", "version": "1.0.0", "license": licence, "source": source,
            "manifest_path": "../a/Cargo.toml",
        }))
    }

    #[test]
    fn one_allowed_choice_of_licences_is_enough() {
        let registry = format!("registry+{DEFAULT_INDEX}");
        for good in ["MIT/Apache-2.0", "GPL-3.0-only OR MIT", "Apache-2.0 WITH LLVM-exception"] {
            assert_eq!(problem_of(Some(good), Some(&registry)), None);
        }
        for bad in [Some("GPL-3.0-only"), Some("MIT AND MPL-2.0"), Some("see the file"), None] {
            assert!(problem_of(bad, Some(&registry)).is_some(), "{bad:?}");
        }
    }

    #[test]
    fn git_paths_and_other_registries_are_refused() {
        for source in [Some("git+file:///a#0123"), Some("registry+file:///index"), None] {
            let problem = problem_of(Some("MIT"), source).unwrap();
            assert!(problem.contains("a 1.0.0 comes from"), "{problem}");
        }
    }
}
