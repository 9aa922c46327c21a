//! The files of a new project in TypeScript. The templates are the directories of `guest-sdk/typescript/templates/`.
//!
//! The build script embeds them in `TYPESCRIPT`, as pairs of a path and a text. The paths begin with `templates/`.
//! `TEMPLATES` has the templates in Rust.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use super::{TEMPLATES, TYPESCRIPT, write_files};
use crate::error::Result;
use crate::sdk::{self, CargoWorkspace, Edits};

/// The directory with the files that all templates share.
const COMMON: &str = "common";
/// pnpm's settings, which turn off the install script of esbuild.
const PNPM_SETTINGS: &str = "pnpm-workspace.yaml";
/// The field of `package.json` that does the same for npm.
const ALLOW_SCRIPTS: &str = "  \"allowScripts\": {\n    \"esbuild\": false\n  },\n";

pub(super) fn templates() -> BTreeSet<&'static str> {
    let paths = TYPESCRIPT.iter().filter_map(|(path, _)| path.strip_prefix("templates/"));
    let directories = paths.filter_map(|path| Some(path.split_once('/')?.0));
    directories.filter(|directory| *directory != COMMON).collect()
}

pub(super) fn create(dir: &Path, template: &str, name: &str) -> Result<()> {
    let workspace = CargoWorkspace::enclosing(dir)?;
    let mut edits = Edits::default();
    let mut files = files(template, name);
    if dir.ancestors().skip(1).any(is_workspace_root) {
        remove_install_settings(&mut files);
    }
    write_files(dir, &files, &mut edits)?;
    sdk::typescript::install(dir, &mut edits)?;
    if let Some(workspace) = &workspace {
        workspace.exclude(dir, &mut edits)?;
    }
    edits.keep();
    Ok(())
}

/// Returns true if `dir` is the root of an npm or pnpm workspace.
fn is_workspace_root(dir: &Path) -> bool {
    let read = |file: &str| fs::read_to_string(dir.join(file)).unwrap_or_default();
    let manifest = serde_json::from_str::<serde_json::Value>(&read("package.json"));
    manifest.is_ok_and(|manifest| manifest.get("workspaces").is_some())
        || read(PNPM_SETTINGS).lines().any(|line| line.starts_with("packages:"))
}

/// Only the root of a workspace decides which install scripts run. npm and pnpm warn about such settings in a member,
/// and pnpm would take a member with its own settings for a separate workspace.
fn remove_install_settings(files: &mut BTreeMap<String, String>) {
    files.remove(PNPM_SETTINGS);
    let manifest = files.get_mut("package.json").expect("each template has one");
    *manifest = manifest.replace(ALLOW_SCRIPTS, "");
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

    #[test]
    fn each_package_requires_node_26() {
        for template in templates() {
            let files = files(template, "my-own");
            for (path, text) in files.iter().filter(|(path, _)| path.ends_with("package.json")) {
                let manifest: serde_json::Value = serde_json::from_str(text).unwrap();
                assert_eq!(manifest["engines"]["node"], ">=26", "{template} {path}");
            }
        }
    }

    #[test]
    fn member_of_a_workspace_leaves_install_scripts_to_the_root() {
        for (file, text, is_workspace) in [
            ("package.json", r#"{"workspaces":["*"]}"#, true),
            ("package.json", "{}", false),
            (PNPM_SETTINGS, "packages:\n  - '*'\n", true),
            (PNPM_SETTINGS, "allowBuilds: {}\n", false),
        ] {
            let root = tempfile::tempdir().unwrap();
            fs::write(root.path().join(file), text).unwrap();
            for template in templates() {
                let dir = root.path().join(template);
                create(&dir, template, "my-own").unwrap();
                let manifest = fs::read_to_string(dir.join("package.json")).unwrap();
                assert_eq!(manifest.contains("allowScripts"), !is_workspace, "{template} {text}");
                assert_eq!(dir.join(PNPM_SETTINGS).exists(), !is_workspace, "{template} {text}");
            }
        }
    }
}
