//! Finds the settings that cargo's profiles have for single packages, as in `[profile.release.package.NAME]`.
//!
//! Such an *override* wins over each setting of the profile itself, even one from the command line. No profile escapes
//! it, because each inherits from `release` or `dev`. So the build must find the overrides, and set them again.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use toml::{Table, Value};

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PackageOverride {
    pub(super) profile: String,
    /// A package specification, such as `serde`, `serde@1` or `*`.
    pub(super) package: String,
    pub(super) setting: String,
}

/// Returns the overrides in the manifest of a workspace, and in the configuration that cargo reads there. Blocks.
pub(super) fn read(workspace: &Path, cargo_home: Option<PathBuf>) -> BTreeSet<PackageOverride> {
    let mut overrides = BTreeSet::new();
    add_overrides(&read_table(&workspace.join("Cargo.toml")), &mut overrides);

    let directories = workspace.ancestors().map(|directory| directory.join(".cargo"));
    let mut pending: Vec<PathBuf> = directories.chain(cargo_home).map(config_file).collect();
    let mut visited = BTreeSet::new();
    while let Some(file) = pending.pop() {
        if !file.canonicalize().is_ok_and(|real| visited.insert(real)) {
            continue;
        }
        let config = read_table(&file);
        add_overrides(&config, &mut overrides);
        pending.extend(included_paths(&config).map(|path| file.with_file_name("").join(path)));
    }
    overrides
}

/// Cargo prefers the file without an extension.
fn config_file(directory: PathBuf) -> PathBuf {
    let plain = directory.join("config");
    if plain.exists() { plain } else { directory.join("config.toml") }
}

/// Cargo itself reports a file that cannot be read.
pub(super) fn read_table(file: &Path) -> Table {
    fs::read_to_string(file).unwrap_or_default().parse().unwrap_or_default()
}

/// Each entry of `include` is a path, or a table with one.
fn included_paths(config: &Table) -> impl Iterator<Item = &str> {
    let entries = config.get("include").and_then(Value::as_array).into_iter().flatten();
    entries.filter_map(|entry| entry.get("path").unwrap_or(entry).as_str())
}

fn add_overrides(file: &Table, overrides: &mut BTreeSet<PackageOverride>) {
    for (profile, settings) in entries_of(file.get("profile")) {
        for (package, settings) in entries_of(settings.get("package")) {
            overrides.extend(entries_of(Some(settings)).map(|(setting, _)| PackageOverride {
                profile: profile.clone(),
                package: package.clone(),
                setting: setting.clone(),
            }));
        }
    }
}

fn entries_of(table: Option<&Value>) -> impl Iterator<Item = (&String, &Value)> {
    table.and_then(Value::as_table).into_iter().flatten()
}
