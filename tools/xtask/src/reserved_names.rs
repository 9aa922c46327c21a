//! Tests that only `protocol/layout/` spells the names which the libraries reserve. A second spelling could drift.

use std::fs;

use anyhow::Result;

use crate::{sources, workspace};

const NAMES: &str = "protocol/layout/src/names.rs";

/// Returns true for a file of the product that is not a test.
fn is_checked(file: &str) -> bool {
    let is_elsewhere = ["modules/", "protocol/layout/", "tests/", "tools/"];
    file.ends_with(".rs")
        && !is_elsewhere.iter().any(|directory| file.starts_with(directory))
        && !["/tests/", "_test/", "_test.rs", "tests.rs"].iter().any(|part| file.contains(part))
}

#[test]
fn only_the_layout_spells_reserved_names() -> Result<()> {
    let root = workspace::root();
    let definitions = fs::read_to_string(root.join(NAMES))?;
    let names = definitions.lines().filter(|line| line.starts_with("pub const"));
    let names = names.filter_map(|line| line.split('"').nth(1));
    // The common prefix alone is also that of a module's imports.
    let names = names.filter(|name| *name != "quorate.");
    let literals: Vec<_> = names.map(|name| format!("\"{name}\"")).collect();
    assert!(!literals.is_empty(), "{NAMES} defines no name");

    let mut copies = Vec::new();
    for file in sources::list()?.into_iter().filter(|file| is_checked(file)) {
        let source = fs::read_to_string(root.join(&file))?;
        let lines = source.lines().take_while(|line| *line != "mod tests {");
        for line in lines.filter(|line| !line.trim_start().starts_with("//")) {
            if literals.iter().any(|literal| line.contains(literal)) {
                copies.push(format!("{file}: {}", line.trim()));
            }
        }
    }
    assert!(copies.is_empty(), "use the constants of {NAMES}: {copies:#?}");
    Ok(())
}
