//! Refuses a few spellings that make code and messages hard to read, and says what to write instead.

use std::fs;

use anyhow::{Result, ensure};

use crate::{sources, workspace};

struct Banned {
    spelling: &'static str,
    replacement: &'static str,
    /// The file extensions to which the rule applies. If there are none, it applies to all files.
    extensions: &'static [&'static str],
}

const RUST: &[&str] = &["rs"];
const JAVASCRIPT: &[&str] = &["js", "mjs", "cjs", "jsx", "ts", "mts", "tsx"];
const ALL_FILES: &[&str] = &[];

const NAMED_PARAMETER: &str = "a name that says what the parameter is";

const BANNED: [Banned; 5] = [
    Banned { spelling: "|it|", replacement: NAMED_PARAMETER, extensions: RUST },
    Banned { spelling: "|it:", replacement: NAMED_PARAMETER, extensions: RUST },
    Banned { spelling: "(it) =>", replacement: NAMED_PARAMETER, extensions: JAVASCRIPT },
    Banned {
        spelling: " is no directory",
        replacement: "`is not a directory`",
        extensions: ALL_FILES,
    },
    Banned {
        spelling: "another module than",
        replacement: "`a different module from`",
        extensions: ALL_FILES,
    },
];

/// These files are not checked.
const EXCEPTIONS: [&str; 2] = [
    "tools/xtask/src/spellings.rs",
    // `cargo xtask freeze` copies this file into `tests/releases/`, where files never change.
    "tests/freeze/project/src/module.ts",
];

pub(crate) fn check() -> Result<()> {
    let root = workspace::root();
    let mut problems = Vec::new();
    for name in sources::list()? {
        if EXCEPTIONS.contains(&name.as_str()) {
            continue;
        }
        // Binary files and links to directories have no text.
        if let Ok(text) = fs::read_to_string(root.join(&name)) {
            problems.extend(problems_in(&name, &text));
        }
    }
    ensure!(problems.is_empty(), "banned spellings (see {}):\n{}", file!(), problems.join("\n"));
    Ok(())
}

/// Returns a message for each banned spelling in the `text` of the file `name`.
fn problems_in(name: &str, text: &str) -> Vec<String> {
    let extension = name.rsplit('.').next().unwrap_or_default();
    let mut problems = Vec::new();
    for Banned { spelling, replacement, extensions } in BANNED {
        let applies = extensions.is_empty() || extensions.contains(&extension);
        // Most files pass, and one search of the whole text is much faster than one for each line.
        if !applies || !text.contains(spelling) {
            continue;
        }
        for (index, line) in text.lines().enumerate() {
            if line.contains(spelling) {
                let number = index + 1;
                let found = spelling.trim();
                problems.push(format!("  {name}:{number}: replace `{found}` with {replacement}"));
            }
        }
    }
    problems
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn banned_spelling_is_reported_with_its_line_and_replacement() {
        assert_eq!(
            problems_in("a.md", "first\nX is no directory\n"),
            ["  a.md:2: replace `is no directory` with `is not a directory`"]
        );
    }

    #[test]
    fn rule_for_a_language_applies_only_to_its_files() {
        assert_eq!(problems_in("a.rs", "map(|it| it.id)").len(), 1);
        assert_eq!(problems_in("a.ts", "map((it) => it.id)").len(), 1);
        assert!(problems_in("a.rs", "Some(it) => map(|item| item.id)").is_empty());
    }
}
