//! Cargo.lock for new crates. With it, they build with the tested versions, and offline if cargo
//! has these versions in its cache.

use std::collections::BTreeSet;

use toml::{Table, Value};

/// Reduces `lock` to these packages and their dependencies. Leaves out the crates of the workspace,
/// which cargo adds. If there are too many entries, cargo removes them at the first build.
pub(crate) fn for_dependencies(lock: &str, names: &BTreeSet<String>) -> String {
    let mut lock: Table = lock.parse().expect("Cargo.lock is TOML");
    let packages = lock["package"].as_array_mut().expect("Cargo.lock lists packages");
    let mut wanted: Vec<&str> = names.iter().map(String::as_str).collect();
    let mut needed = BTreeSet::new();
    while let Some(name) = wanted.pop() {
        if needed.insert(name.to_owned()) {
            let versions = packages.iter().filter(|package| field(package, "name") == name);
            wanted.extend(versions.flat_map(dependencies));
        }
    }
    packages.retain(|package| {
        needed.contains(field(package, "name")) && field(package, "source").starts_with("registry+")
    });
    lock.to_string()
}

fn field<'a>(package: &'a Value, key: &str) -> &'a str {
    package.get(key).and_then(Value::as_str).unwrap_or_default()
}

/// Returns the names in `dependencies = ["name", "name version", ...]`.
fn dependencies(package: &Value) -> impl Iterator<Item = &str> {
    let entries = package.get("dependencies").and_then(Value::as_array).into_iter().flatten();
    entries.filter_map(|entry| entry.as_str()?.split(' ').next())
}
