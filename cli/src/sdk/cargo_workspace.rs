//! Finds the Cargo workspace of a directory, and adds members to it.

use std::fs::File;
use std::path::{Component, Path, PathBuf};

use cargo_metadata::MetadataCommand;
use glob::{MatchOptions, Pattern};

use super::toml_file::TomlFile;
use super::{Edits, file_error};
use crate::error::{CliError, Result, Slug};

const WORKSPACE: &str = "workspace";
pub(super) const MANIFEST: &str = "Cargo.toml";

#[derive(Debug)]
pub(crate) struct CargoWorkspace {
    root: PathBuf,
    /// Keeps another `quorate` from editing the same files.
    _lock: File,
}

impl CargoWorkspace {
    /// Opens the directory of a manifest, which need not have a table `[workspace]` yet. Blocks.
    pub(crate) fn at(root: &Path) -> Result<Self> {
        let manifest = root.join(MANIFEST);
        let failed = |error| file_error("lock", &manifest, &error);
        let lock = File::open(&manifest).map_err(failed)?;
        lock.lock().map_err(failed)?;
        Ok(Self { root: root.to_owned(), _lock: lock })
    }

    /// Returns the workspace that cargo would choose for a crate in `directory`, which is a [`real_path`].
    ///
    /// A project in a workspace's `target/` is no part of it. Neither is a project in a checkout of Quorate.
    pub(crate) fn enclosing(directory: &Path) -> Result<Option<Self>> {
        for root in directory.ancestors() {
            let manifest = TomlFile::read(&root.join(MANIFEST))?;
            if manifest.parse()?.get(WORKSPACE).is_none() {
                continue;
            }
            if has_sdk_sources(root) || directory.starts_with(root.join("target")) {
                return Ok(None);
            }
            let is_below = |key| -> Result<bool> {
                let paths = manifest.strings(WORKSPACE, key)?;
                Ok(paths.iter().any(|path| directory.starts_with(root.join(path))))
            };
            if is_below("members")? || !is_below("exclude")? {
                return Self::at(root).map(Some);
            }
        }
        Ok(None)
    }

    pub(crate) fn root(&self) -> &Path {
        &self.root
    }

    /// Lists the crate in `directory` under `members`, unless a pattern there covers it.
    pub(crate) fn add_member(&self, directory: &Path, edits: &mut Edits) -> Result<()> {
        let member = directory.strip_prefix(&self.root).expect("a member is below the root");
        let mut manifest = TomlFile::read(&self.root.join(MANIFEST))?;
        if !is_listed(&manifest, "members", member)? {
            manifest.push(WORKSPACE, "members", &member.to_string_lossy())?;
        }
        manifest.save(edits)
    }

    /// Keeps a pattern such as `members = ["*"]` from taking `directory`, or one above it, for a crate.
    pub(crate) fn exclude(&self, directory: &Path, edits: &mut Edits) -> Result<()> {
        let directory = directory.strip_prefix(&self.root).expect("it is below the root");
        let mut manifest = TomlFile::read(&self.root.join(MANIFEST))?;
        for path in
            directory.ancestors().filter(|path| !self.root.join(path).join(MANIFEST).exists())
        {
            if is_listed(&manifest, "members", path)? && !is_listed(&manifest, "exclude", path)? {
                manifest.push(WORKSPACE, "exclude", &path.to_string_lossy())?;
            }
        }
        manifest.save(edits)
    }

    /// Fails if cargo cannot load the workspace, for example because two members have the same name.
    pub(crate) fn check(&self) -> Result<()> {
        match MetadataCommand::new().current_dir(&self.root).no_deps().exec() {
            Err(cargo_metadata::Error::CargoMetadata { stderr }) => {
                let root = self.root.display();
                let text =
                    format!("cargo could not load the workspace {root}\n{}", stderr.trim_end());
                Err(CliError::refused(Slug::BuildFailed, text)
                    .hint("nothing was changed; remove the cause that cargo names, and try again"))
            }
            // Rust may be installed later.
            _ => Ok(()),
        }
    }
}

/// Returns true for a checkout of Quorate, and for the `sdk/` of an older project.
pub(super) fn has_sdk_sources(directory: &Path) -> bool {
    ["guest-sdk", "protocol"].iter().all(|name| directory.join(name).join(MANIFEST).is_file())
}

/// Returns true if a path or a pattern in the workspace's list `key` matches `path`.
fn is_listed(manifest: &TomlFile, key: &str, path: &Path) -> Result<bool> {
    let options = MatchOptions { require_literal_separator: true, ..MatchOptions::new() };
    Ok(manifest.strings(WORKSPACE, key)?.iter().any(|listed| {
        let pattern = Pattern::new(listed.trim_start_matches("./").trim_end_matches('/'));
        pattern.is_ok_and(|pattern| pattern.matches_path_with(path, options))
    }))
}

/// Returns the absolute path without symbolic links and `..`. The path need not exist.
pub(crate) fn real_path(path: &Path) -> Result<PathBuf> {
    let absolute = std::path::absolute(path).map_err(|error| file_error("find", path, &error))?;
    let mut real = PathBuf::new();
    for component in absolute.components() {
        if component == Component::ParentDir {
            real.pop();
        } else {
            real.push(component);
            real = real.canonicalize().unwrap_or(real);
        }
    }
    Ok(real)
}
