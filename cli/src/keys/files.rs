//! Reads and writes the files of identities. Only their owner can read the new files, and git ignores them.

use std::fs::{DirBuilder, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use quorate_network::identity::FILE_BYTES_MAX;
use tempfile::NamedTempFile;

use crate::error::{CliError, Result, Slug};
use crate::terminal::input::read_text;

/// The file with the cluster's public CURVE key, by which a client recognises the nodes.
pub(super) const CLUSTER_KEY: &str = "cluster.pub";

pub(super) struct TextFile {
    pub(super) path: PathBuf,
    pub(super) text: String,
}

pub(super) fn read(path: &Path) -> Result<String> {
    read_text(path, FILE_BYTES_MAX)
}

/// Fails if the directory exists.
pub(super) fn create_directory(path: &Path) -> Result<()> {
    let created = DirBuilder::new().mode(0o700).create(path);
    created.map_err(|error| file_error("create", path, &error))?;
    hide_from_git(path)
}

/// Makes git ignore a new directory of keys, wherever it is moved. Call this before you write the first key.
pub(super) fn hide_from_git(directory: &Path) -> Result<()> {
    create_file(&directory.join(".gitignore"), "# This directory has private keys.\n*\n")
}

/// Fails if the file exists.
pub(super) fn create_file(path: &Path, text: &str) -> Result<()> {
    let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path);
    let mut file = file.map_err(|error| file_error("create", path, &error))?;
    file.write_all(text.as_bytes()).map_err(|error| file_error("write", path, &error))
}

pub(super) fn create_files(files: &[TextFile]) -> Result<()> {
    files.iter().try_for_each(|file| create_file(&file.path, &file.text))
}

/// Replaces each file atomically. All new files are written under temporary names before the first rename.
pub(super) fn replace_files(files: &[TextFile]) -> Result<()> {
    let mut temporary_paths = Vec::new();
    for TextFile { path, text } in files {
        let failed = |error| file_error("write", path, &error);
        let directory = path.parent().unwrap_or(path);
        let mut temporary = NamedTempFile::new_in(directory).map_err(failed)?;
        temporary.write_all(text.as_bytes()).map_err(failed)?;
        temporary_paths.push(temporary.into_temp_path());
    }
    for (temporary, TextFile { path, .. }) in temporary_paths.into_iter().zip(files) {
        temporary.persist(path).map_err(|failed| file_error("write", path, &failed.error))?;
    }
    Ok(())
}

/// `action` is a verb, such as "create".
pub(super) fn file_error(action: &str, path: &Path, error: &io::Error) -> CliError {
    match error.kind() {
        io::ErrorKind::AlreadyExists => exists_already(&path.display().to_string()),
        _ => CliError::host(format!("cannot {action} {}: {error}", path.display())),
    }
}

pub(super) fn exists_already(name: &str) -> CliError {
    CliError::refused(Slug::IdentityExists, format!("{name} exists already"))
        .hint("keys are never replaced; use another name")
}
