//! The SDK of a Cargo workspace. Its directory is a *local registry*, which `.cargo/config.toml` names `quorate`.
//!
//! Manifests name only that registry and a version. Cargo identifies a crate by these, and not by a path. So a program
//! can depend on several projects, and gets one SDK.

use std::fs;
use std::path::{Path, PathBuf};

use cargo_metadata::semver::Version;
use toml::Spanned;
use toml::de::{DeString, DeValue};
use walkdir::WalkDir;

use super::cargo_workspace::{MANIFEST, has_sdk_sources};
use super::toml_file::{Splice, TomlFile};
use super::{
    CRATES, CargoWorkspace, DIRECTORY, Edits, REGISTRY, REGISTRY_INDEX, SOURCE_COPY, VERSION,
    archives, file_error, parse_release, replace_packages,
};
use crate::error::{CliError, ErrorKind, Result, Slug};

/// The release that is assumed for a copy of the sources which does not name its own.
const FIRST_RELEASE: Version = Version::new(0, 1, 0);
/// Lines of the manifest that `quorate new` wrote up to 0.1.6, and that only a copy of the sources needs.
const LINES_FOR_SOURCE_COPY: [&str; 3] = [
    "# sdk/ contains the crates of Quorate until they are published.\n",
    "exclude = [\"sdk\"]\n",
    r#"# With these two tables, `Uuid::new_v4()` draws from the replicated random numbers.
[target.'cfg(quorate_provides = "getrandom")'.dependencies]
uuid = { version = "1", default-features = false, features = ["rng-getrandom"] }

[patch.crates-io]
uuid-rng-internal = { path = "sdk/uuid-rng" }

"#,
];

/// Returns the release of the SDK that a workspace has, as packages or as a copy of the sources.
pub(crate) fn installed_release(root: &Path) -> Option<Version> {
    let of_archive = |archive: &PathBuf| {
        parse_release(archive.file_stem()?.to_str()?.strip_prefix("quorate-guest-")?)
    };
    let copy = root.join(SOURCE_COPY);
    let of_copy = has_sdk_sources(&copy).then(|| release_of_copy(&copy).unwrap_or(FIRST_RELEASE));
    archives(root, "crate").iter().filter_map(of_archive).chain(of_copy).max()
}

fn release_of_copy(copy: &Path) -> Option<Version> {
    let manifest: toml::Table = fs::read_to_string(copy.join(MANIFEST)).ok()?.parse().ok()?;
    parse_release(manifest.get("workspace")?.get("package")?.get("version")?.as_str()?)
}

/// Writes the packages of this program to a workspace, and tells cargo where they are.
pub(crate) fn add_packages(workspace: &CargoWorkspace, edits: &mut Edits) -> Result<()> {
    let root = workspace.root();
    if has_sdk_sources(root) {
        let text = format!("{} has the sources of Quorate itself", root.display());
        return Err(CliError::new(ErrorKind::Usage, Slug::NoModuleCrate, text)
            .hint("use the directory of your project"));
    }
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
/// Returns the copies of the SDK's sources, which nothing uses any more.
pub(crate) fn update(workspace: &CargoWorkspace, edits: &mut Edits) -> Result<Vec<PathBuf>> {
    add_packages(workspace, edits)?;
    let tree = Tree::below(workspace.root())?;
    for directory in &tree.crates {
        let mut manifest = TomlFile::read(&directory.join(MANIFEST))?;
        // An invalid manifest, such as a fixture or a template, belongs to no workspace that cargo can load.
        if manifest.parse().is_ok() {
            depend_on_packages(&mut manifest)?;
            manifest.save(edits)?;
        }
    }
    Ok(tree.source_copies)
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

/// The directories that share the SDK of a workspace.
#[derive(Debug, Default)]
struct Tree {
    /// Directories with a manifest.
    crates: Vec<PathBuf>,
    source_copies: Vec<PathBuf>,
}

impl Tree {
    fn below(root: &Path) -> Result<Self> {
        let mut tree = Self::default();
        let mut walk =
            WalkDir::new(root).into_iter().filter_entry(|entry| entry.file_type().is_dir());
        while let Some(entry) = walk.next() {
            let entry = match entry {
                Ok(entry) => entry,
                // An unreadable directory, such as the volume of a container, has no crate of this user.
                Err(error) if error.depth() > 0 => continue,
                Err(error) => return Err(file_error("list", root, &error.into())),
            };
            let directory = entry.path();
            if has_sdk_sources(directory) {
                if entry.file_name() == SOURCE_COPY {
                    tree.source_copies.push(directory.to_owned());
                }
                walk.skip_current_dir();
            } else if entry.depth() > 0 && is_foreign(directory) {
                walk.skip_current_dir();
            } else if directory.join(MANIFEST).is_file() {
                tree.crates.push(directory.to_owned());
            }
        }
        Ok(tree)
    }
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
        && installed_release(directory).is_some()
}

/// Makes each dependency on a crate of the SDK name the registry and this release.
fn depend_on_packages(manifest: &mut TomlFile) -> Result<()> {
    if manifest.text().contains("\"sdk/") {
        for lines in LINES_FOR_SOURCE_COPY {
            manifest.remove_lines(lines);
        }
    }
    let mut splices = Vec::new();
    collect_splices(manifest, &manifest.parse()?, &mut splices);
    manifest.apply(splices);
    Ok(())
}

/// Searches all tables, because dependencies can be below `target`, `workspace` and `patch` too.
fn collect_splices(manifest: &TomlFile, value: &DeValue<'_>, splices: &mut Vec<Splice>) {
    for (key, entry) in value.as_table().into_iter().flatten() {
        let renamed = entry.get_ref().get("package").and_then(|name| name.get_ref().as_str());
        let name = renamed.unwrap_or_else(|| key.get_ref());
        if CRATES.iter().any(|packed| packed.name == name) {
            splices.extend(as_package(manifest, entry));
        } else if name == "uuid-rng-internal" {
            splices.extend(without_stand_in(manifest, key, entry.get_ref()));
        } else if name != "metadata" {
            collect_splices(manifest, entry.get_ref(), splices);
        }
    }
}

/// Rewrites one dependency on a crate of the SDK. A dependency that is inherited or comes from git stays.
fn as_package(manifest: &TomlFile, dependency: &Spanned<DeValue<'_>>) -> Vec<Splice> {
    let Some(settings) = dependency.get_ref().as_table() else { return Vec::new() };
    let registry = settings.get("registry").and_then(|name| name.get_ref().as_str());
    let path = settings.get_key_value("path");
    let version = settings.get("version");
    let mut splices = Vec::new();
    if let Some(version) = version
        && (path.is_some() || registry == Some(REGISTRY))
    {
        splices.push(Splice { range: version.span(), text: format!("\"{VERSION}\"") });
    }
    if let Some((key, value)) = path {
        let mut text = String::new();
        if version.is_none() {
            text += &format!("version = \"{VERSION}\"");
            if manifest.text()[dependency.span()].starts_with('{') {
                text += ", ";
            } else {
                // With dotted keys, the new line needs the same beginning, such as `quorate-guest.`.
                text += manifest.newline();
                text += manifest.before_on_line(key.span().start);
            }
        }
        text += &format!("registry = \"{REGISTRY}\"");
        splices.push(Splice { range: key.span().start..value.span().end, text });
    }
    splices
}

/// Removes the patch that points to `sdk/uuid-rng`, a crate which the SDK had up to 0.1.6.
fn without_stand_in(
    manifest: &TomlFile,
    key: &Spanned<DeString<'_>>,
    patch: &DeValue<'_>,
) -> Vec<Splice> {
    let is_stand_in = |path: &&Spanned<DeValue<'_>>| {
        path.get_ref().as_str().is_some_and(|path| Path::new(path).ends_with("sdk/uuid-rng"))
    };
    let Some(path) = patch.get("path").filter(is_stand_in) else { return Vec::new() };
    let mut lines = vec![manifest.line_of(key.span().start), manifest.line_of(path.span().start)];
    lines.dedup();
    lines.into_iter().map(|range| Splice { range, text: String::new() }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_spelling_of_a_dependency_is_converted() {
        for (before, after) in [
            (
                "[dependencies]\nquorate-guest = { path = 'sdk/guest-sdk', features = ['a'] } # why\n",
                "[dependencies]\nquorate-guest = { version = @, registry = \"quorate\", features = ['a'] } # why\n",
            ),
            (
                "[workspace.dependencies]\nq = { version = '0.1', package = 'quorate-sim', path = 'x' }",
                "[workspace.dependencies]\nq = { version = @, package = 'quorate-sim', registry = \"quorate\" }",
            ),
            (
                "[target.'cfg(unix)'.dependencies.quorate-client]\r\npath = '../sdk/client'\r\n",
                "[target.'cfg(unix)'.dependencies.quorate-client]\r\nversion = @\r\nregistry = \"quorate\"\r\n",
            ),
            (
                "[dev-dependencies]\nquorate-sim.path = 'sdk/sim'\n",
                "[dev-dependencies]\nquorate-sim.version = @\nquorate-sim.registry = \"quorate\"\n",
            ),
            (
                "[dependencies]\nquorate-guest = { version = '0.1', registry = 'quorate' }",
                "[dependencies]\nquorate-guest = { version = @, registry = 'quorate' }",
            ),
            (
                "[patch.crates-io]\nuuid-rng-internal = { path = 'sdk/uuid-rng' }\nb.path = 'b'\n",
                "[patch.crates-io]\nb.path = 'b'\n",
            ),
        ] {
            let mut manifest = TomlFile::with_text(before);
            depend_on_packages(&mut manifest).unwrap();
            assert_eq!(manifest.text(), after.replace('@', &format!("\"{VERSION}\"")));
        }
    }

    #[test]
    fn other_dependencies_stay() {
        let text = "[dependencies]\nquorate-guest.workspace = true\nmine = { path = 'sdk/mine' }\n\
                    quorate-client = { git = 'https://example.org/q', version = '0.1' }\n";
        let mut manifest = TomlFile::with_text(text);
        depend_on_packages(&mut manifest).unwrap();
        assert_eq!(manifest.text(), text);
    }
}
