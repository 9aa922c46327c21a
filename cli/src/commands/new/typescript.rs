//! The files of a new project in TypeScript. The templates are the directories of `guest-sdk/typescript/templates/`.
//!
//! The build script embeds them in `TYPESCRIPT`, as pairs of a path and a text. The paths begin with `templates/`.
//! `TEMPLATES` has the templates in Rust.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use super::{TEMPLATES, TYPESCRIPT, write_files};
use crate::error::Result;
use crate::sdk::{self, CargoWorkspace, Edits};

/// The directory with the files that all templates share.
const COMMON: &str = "common";

pub(super) fn templates() -> BTreeSet<&'static str> {
    let paths = TYPESCRIPT.iter().filter_map(|(path, _)| path.strip_prefix("templates/"));
    let directories = paths.filter_map(|path| Some(path.split_once('/')?.0));
    directories.filter(|directory| *directory != COMMON).collect()
}

pub(super) fn create(dir: &Path, template: &str, name: &str) -> Result<()> {
    let workspace = CargoWorkspace::enclosing(dir)?;
    let mut edits = Edits::default();
    write_files(dir, &files(template, name), &mut edits)?;
    sdk::typescript::install(dir, &mut edits)?;
    if let Some(workspace) = &workspace {
        workspace.exclude(dir, &mut edits)?;
    }
    edits.keep();
    Ok(())
}

/// Returns the text of each file of the template, by its path in the project.
pub(super) fn files(template: &str, name: &str) -> BTreeMap<String, String> {
    let mut files = BTreeMap::new();
    files.insert(".gitattributes".to_owned(), super::GITATTRIBUTES.to_owned());
    // A web page does not depend on the language of its module, so it is taken from the template in Rust.
    if let Some(in_rust) = TEMPLATES.iter().find(|in_rust| in_rust.name == template) {
        for (path, text) in in_rust.files.iter().filter(|(path, _)| path.starts_with("web/")) {
            files.insert((*path).to_owned(), text.replace("@name@", name));
        }
    }
    // A file of the template replaces the common one.
    for directory in [COMMON, template].map(|directory| format!("templates/{directory}/")) {
        for (path, text) in TYPESCRIPT {
            if let Some(path) = path.strip_prefix(&directory) {
                // A template has this file without the dot, so that it has no effect in this repository.
                let path = if path == "gitignore" { ".gitignore" } else { path };
                files.insert(path.to_owned(), text.replace("@name@", name));
            }
        }
    }
    files
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn templates_have_a_package_code_and_tests() {
        assert!(templates().contains("counter"));
        for template in templates() {
            let files = files(template, "my-own");
            for path in [".gitattributes", ".gitignore", "tsconfig.json", "src/module.ts"] {
                assert!(files.contains_key(path), "{template} has no {path}");
            }
            assert!(files.keys().any(|path| path.ends_with(".test.ts")), "{template}");
            assert!(files["package.json"].contains("\"my-own\""), "{template}");
        }
    }
}
