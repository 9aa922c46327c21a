//! The SDK of a Cargo workspace. Its directory is a *local registry*, which `.cargo/config.toml` names `quorate`.
//!
//! Manifests name only that registry and a version. Cargo identifies a crate by these, and not by a path. So a program
//! can depend on several projects, and gets one SDK.

use std::path::{Path, PathBuf};

use cargo_metadata::semver::Version;
use toml::de::DeValue;
use walkdir::WalkDir;

use super::cargo_workspace::{MANIFEST, has_sdk_sources};
use super::toml_file::{Splice, TomlFile};
use super::{
    CRATES, CargoWorkspace, DIRECTORY, Edits, REGISTRY, REGISTRY_INDEX, SOURCE_COPY, VERSION,
    archives, file_error, parse_release, replace_packages,
};
use crate::error::{CliError, ErrorKind, Result, Slug};

/// Returns the release of the packages that a workspace has.
pub(crate) fn installed_release(root: &Path) -> Option<Version> {
    let of_archive = |archive: &PathBuf| {
        parse_release(archive.file_stem()?.to_str()?.strip_prefix("quorate-guest-")?)
    };
    archives(root, "crate").iter().filter_map(of_archive).max()
}

fn has_source_copy(project: &Path) -> bool {
    has_sdk_sources(&project.join(SOURCE_COPY))
}

/// The manifests of such a project name paths in its copy, so they would ignore the packages.
fn refuse_source_copy(project: &Path) -> Result<()> {
    if !has_source_copy(project) {
        return Ok(());
    }
    let text = format!("{} has the library's sources in {SOURCE_COPY}/", project.display());
    Err(CliError::refused(Slug::NotApplied, text)
        .hint("first run `quorate module update-sdk` there with the CLI of release 0.2.0"))
}

/// Writes the packages of this program to a workspace, and tells cargo where they are.
pub(crate) fn add_packages(workspace: &CargoWorkspace, edits: &mut Edits) -> Result<()> {
    let root = workspace.root();
    if has_sdk_sources(root) {
        let text = format!("{} has the sources of Quorate itself", root.display());
        return Err(CliError::new(ErrorKind::Usage, Slug::NoModuleCrate, text)
            .hint("use the directory of your project"));
    }
    refuse_source_copy(root)?;
    let mut installed = archives(root, "crate");
    let index = WalkDir::new(root.join(DIRECTORY).join("index")).into_iter().flatten();
    installed
        .extend(index.filter(|entry| entry.file_type().is_file()).map(|file| file.into_path()));
    let files: Vec<_> = CRATES.iter().flat_map(|packed| [&packed.archive, &packed.index]).collect();
    replace_packages(root, &installed, &files, edits)?;
    configure_registry(root, edits)?;
    workspace.exclude(&root.join(DIRECTORY), edits)?;
    workspace.exclude(&root.join(".cargo"), edits)
}

/// Gives a workspace the packages of this program, and makes all of its manifests depend on them.
pub(crate) fn update(workspace: &CargoWorkspace, edits: &mut Edits) -> Result<()> {
    let crates = crates_below(workspace.root())?;
    for directory in &crates {
        refuse_source_copy(directory)?;
    }
    add_packages(workspace, edits)?;
    for directory in &crates {
        let mut manifest = TomlFile::read(&directory.join(MANIFEST))?;
        // An invalid manifest, such as a fixture or a template, belongs to no workspace that cargo can load.
        if manifest.parse().is_ok() {
            depend_on_packages(&mut manifest)?;
            manifest.save(edits)?;
        }
    }
    Ok(())
}

fn configure_registry(root: &Path, edits: &mut Edits) -> Result<()> {
    // Cargo prefers the older name, if a file has it.
    let older = root.join(".cargo/config");
    let path = if older.exists() { older } else { older.with_extension("toml") };
    let mut config = TomlFile::read(&path)?;
    if config.parse()?.get("registries").and_then(|all| all.get_ref().get(REGISTRY)).is_some() {
        return Ok(());
    }
    config.append(&format!(
        r#"# The crates of Quorate are in {DIRECTORY}/. The URL is only a name, which is the same in every Cargo.lock.
[registries.{REGISTRY}]
index = "{REGISTRY_INDEX}"

[source.{REGISTRY}]
registry = "{REGISTRY_INDEX}"
replace-with = "{DIRECTORY}"

[source.{DIRECTORY}]
local-registry = "{DIRECTORY}"
"#
    ));
    config.save(edits)
}

/// Returns the directories with a manifest that share the SDK of the workspace `root`.
fn crates_below(root: &Path) -> Result<Vec<PathBuf>> {
    let mut crates = Vec::new();
    let mut walk = WalkDir::new(root).into_iter().filter_entry(|entry| entry.file_type().is_dir());
    while let Some(entry) = walk.next() {
        let entry = match entry {
            Ok(entry) => entry,
            // An unreadable directory, such as the volume of a container, has no crate of this user.
            Err(error) if error.depth() > 0 => continue,
            Err(error) => return Err(file_error("list", root, &error.into())),
        };
        let directory = entry.path();
        if has_sdk_sources(directory) || (entry.depth() > 0 && is_foreign(directory)) {
            walk.skip_current_dir();
        } else if directory.join(MANIFEST).is_file() {
            crates.push(directory.to_owned());
        }
    }
    Ok(crates)
}

/// Returns true for the directory of a tool, and for another workspace that has its own SDK.
fn is_foreign(directory: &Path) -> bool {
    let name = directory.file_name().unwrap_or_default();
    if name == "target" || name == "node_modules" || name.as_encoded_bytes().starts_with(b".") {
        return true;
    }
    let is_workspace =
        |manifest: TomlFile| manifest.parse().is_ok_and(|root| root.get("workspace").is_some());
    TomlFile::read(&directory.join(MANIFEST)).is_ok_and(is_workspace)
        && (installed_release(directory).is_some() || has_source_copy(directory))
}

/// Makes each dependency on a package of the SDK name this release.
fn depend_on_packages(manifest: &mut TomlFile) -> Result<()> {
    let mut splices = Vec::new();
    collect_splices(&manifest.parse()?, &mut splices);
    manifest.apply(splices);
    Ok(())
}

/// Searches all tables, because dependencies can be below `target`, `workspace` and `patch` too.
fn collect_splices(value: &DeValue<'_>, splices: &mut Vec<Splice>) {
    for (key, entry) in value.as_table().into_iter().flatten() {
        let renamed = entry.get_ref().get("package").and_then(|name| name.get_ref().as_str());
        let name = renamed.unwrap_or_else(|| key.get_ref());
        if CRATES.iter().any(|packed| packed.name == name) {
            splices.extend(new_version(entry.get_ref()));
        } else if name != "metadata" {
            collect_splices(entry.get_ref(), splices);
        }
    }
}

/// Replaces the version in one dependency. A dependency that is inherited, or comes from git or a path, stays.
fn new_version(dependency: &DeValue<'_>) -> Option<Splice> {
    if dependency.get("registry")?.get_ref().as_str()? != REGISTRY {
        return None;
    }
    Some(Splice { range: dependency.get("version")?.span(), text: format!("\"{VERSION}\"") })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_spelling_of_a_dependency_gets_the_version() {
        for text in [
            "[dependencies]\nquorate-guest = { version = @, registry = 'quorate', features = ['a'] } # why\n",
            "[workspace.dependencies]\nq = { version = @, package = 'quorate-sim', registry = 'quorate' }",
            "[target.'cfg(unix)'.dependencies.quorate-client]\r\nversion = @\r\nregistry = 'quorate'\r\n",
            "[dev-dependencies]\nquorate-sim.version = @\nquorate-sim.registry = 'quorate'\n",
        ] {
            let mut manifest = TomlFile::with_text(&text.replace('@', "'0.2'"));
            depend_on_packages(&mut manifest).unwrap();
            assert_eq!(manifest.text(), text.replace('@', &format!("\"{VERSION}\"")));
        }
    }

    #[test]
    fn other_dependencies_stay() {
        let text = "[dependencies]\nquorate-guest.workspace = true\n\
                    quorate-sim = { path = '../quorate/sim', version = '0.2' }\n\
                    quorate-client = { git = 'https://example.org/q', version = '0.2' }\n";
        let mut manifest = TomlFile::with_text(text);
        depend_on_packages(&mut manifest).unwrap();
        assert_eq!(manifest.text(), text);
    }
}
