//! `quorate dev --seed`: fills new data with the commands of a file.

use std::fs;
use std::path::{Path, PathBuf};

use super::{DevArgs, node_directory};
use crate::commands::call::lines::Lines;
use crate::error::{CliError, Result};
use crate::options::GlobalArgs;

pub(super) struct Seed<'a> {
    file: Option<&'a Path>,
    /// Exists while the data lacks a part of the seed, and has the journal of the import.
    directory: PathBuf,
}

impl<'a> Seed<'a> {
    /// Checks the file. Call this before a node starts.
    pub(super) fn new(args: &'a DevArgs, data: &Path) -> Result<Self> {
        let seed = Self { file: args.seed.as_deref(), directory: data.join("unfinished-seed") };
        if let Some(file) = seed.file {
            // Standard input has the orders for the nodes, and a pipe cannot be read again.
            if !file.is_file() {
                return Err(CliError::input(format!(
                    "--seed needs a file, and {} is none",
                    file.display()
                )));
            }
            Lines::read(file, false)?;
        }
        if !node_directory(data, 1).exists() {
            seed.mark_data_as_new()?;
        }
        Ok(seed)
    }

    pub(super) fn mark_data_as_new(&self) -> Result<()> {
        let created = self.file.map(|_| fs::create_dir_all(&self.directory)).transpose();
        created.map(drop).map_err(|error| self.unwritable(&error))
    }

    /// Sends the commands that new data still lacks. Cancel-safe.
    pub(super) async fn apply(&self, options: &GlobalArgs) -> Result<()> {
        let Some(file) = self.file.filter(|_| self.directory.exists()) else { return Ok(()) };
        let lines = Lines::read(file, false)?;
        let output = Box::pin(lines.import(None, Some(&self.directory), options)).await.map_err(|error| {
            error.hint("correct this; the next start or deployment continues the seed, and new data begins it again")
        })?;
        eprintln!("seed   applied {} commands of {}", output.applied, file.display());
        fs::remove_dir_all(&self.directory).map_err(|error| self.unwritable(&error))
    }

    fn unwritable(&self, error: &std::io::Error) -> CliError {
        CliError::host(format!("cannot write to {}: {error}", self.directory.display()))
    }
}
