//! `quorate dev --seed`: gives an empty cluster its first data, by sending it the commands of a file, the *seed*.
//!
//! The seed is applied once, even across restarts. When a cluster starts empty, a *marker* directory is created, and
//! after the last command it is deleted. The import records its progress in a journal in that directory. So an
//! interrupted seed continues where it has stopped.

use std::path::{Path, PathBuf};
use std::{fs, io};

use quorate_operator::Partitions;
use quorate_operator::import::{CommandFile, ImportOptions, import};

use super::plan::node_directory;
use crate::error::{CliError, Result};
use crate::options::GlobalArgs;
use crate::terminal::progress::ProgressBar;

pub(super) struct Seed<'a> {
    /// `None` without `--seed`. All methods then do nothing.
    file: Option<&'a Path>,
    marker: PathBuf,
}

impl<'a> Seed<'a> {
    /// Checks the file, and finds out whether the cluster with the directory `data` is new. So call this before a
    /// node starts.
    pub(super) fn new(file: Option<&'a Path>, data: &Path) -> Result<Self> {
        if let Some(file) = file {
            check_file(file)?;
        }
        let seed = Self { file, marker: data.join("unfinished-seed") };
        if !node_directory(data, 1).exists() {
            seed.mark_data_as_new()?;
        }
        Ok(seed)
    }

    /// Creates the marker, so that `apply` sends the seed. `--watch` also calls this, after it has deleted the data.
    pub(super) fn mark_data_as_new(&self) -> Result<()> {
        if self.file.is_none() {
            return Ok(());
        }
        fs::create_dir_all(&self.marker).map_err(|error| self.unwritable(&error))
    }

    /// If the marker exists, sends the remaining commands, and then deletes the marker. Cancel-safe.
    pub(super) async fn apply(&self, partitions: &Partitions, options: &GlobalArgs) -> Result<()> {
        let Some(file) = self.file else { return Ok(()) };
        if !self.marker.exists() {
            return Ok(());
        }
        let commands = CommandFile::open(file)?;
        let import_options =
            ImportOptions { journal_directory: Some(self.marker.clone()), ..Default::default() };
        let progress = ProgressBar::new(options);
        let result = import(commands, &import_options, partitions, &progress).await;
        let imported = result.map_err(|error| {
            error.hint(
                "correct this; the next start or deployment continues the seed, and new data begins it again",
            )
        })?;
        eprintln!("seed   applied {} commands of {}", imported.applied, file.display());
        fs::remove_dir_all(&self.marker).map_err(|error| self.unwritable(&error))
    }

    fn unwritable(&self, error: &io::Error) -> CliError {
        CliError::host(format!("cannot write to {}: {error}", self.marker.display()))
    }
}

/// Fails unless this is a regular file with JSON in each line.
fn check_file(file: &Path) -> Result<()> {
    // Standard input is taken by orders such as `stop 1`, and a pipe cannot be read a second time.
    if !file.is_file() {
        let text = format!("--seed needs a file, and {} is not one", file.display());
        return Err(CliError::input(text));
    }
    CommandFile::open(file)?;
    Ok(())
}
