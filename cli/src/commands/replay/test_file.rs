//! Writes a saved call to its file, and tells the user how to run it.

use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use clap::Args;
use quorate_sim::replay::{Call, Outcome, Replay};
use serde::Serialize;
use tempfile::NamedTempFile;

use crate::error::{CliError, Result};
use crate::options::GlobalArgs;
use crate::terminal::confirm::confirm;

#[derive(Debug, Args)]
pub(super) struct FileArgs {
    /// The file to write; by default replay-ENTRY.json
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Save all rows, and not only those that the call has read
    #[arg(long)]
    pub(super) whole_state: bool,
}

impl FileArgs {
    /// Returns the file for a call of the entry `index`.
    pub(super) fn open(&self, index: u64, options: &GlobalArgs) -> Result<TestFile> {
        let default = || PathBuf::from(format!("replay-{index}.json"));
        TestFile::open(self.out.clone().unwrap_or_else(default), options)
    }

    /// Like [`FileArgs::open`], but adds a number to the default name if that file may not be replaced.
    pub(super) fn open_or_number(&self, index: u64, options: &GlobalArgs) -> Result<TestFile> {
        self.open(index, options).or_else(|error| {
            let numbered = |number| PathBuf::from(format!("replay-{index}-{number}.json"));
            let free = (2..u32::MAX).map(numbered).find(|path| fs::symlink_metadata(path).is_err());
            TestFile::open(free.ok_or(error)?, options)
        })
    }

    /// Returns the file of `--out`, whose name is known before the entry is.
    pub(super) fn open_if_named(&self, options: &GlobalArgs) -> Result<Option<TestFile>> {
        self.out.clone().map(|path| TestFile::open(path, options)).transpose()
    }
}

/// A file that only its owner can read. It gets its name once it is complete.
pub(super) struct TestFile {
    path: PathBuf,
    temporary: NamedTempFile,
    may_replace: bool,
}

impl TestFile {
    /// Asks before a file is replaced.
    fn open(path: PathBuf, options: &GlobalArgs) -> Result<Self> {
        let name = path.display();
        let may_replace = match fs::symlink_metadata(&path) {
            Ok(found) if found.is_file() => true,
            Err(_) if path != Path::new("-") => false,
            _ => {
                return Err(CliError::input(format!("--out needs a regular file, and not {name}")));
            }
        };
        if may_replace {
            confirm(&format!("this replaces {name}"), options)?;
        }
        let directory = Path::new(".").join(path.with_file_name(""));
        let temporary =
            NamedTempFile::new_in(directory).map_err(|error| unwritable(&path, &error))?;
        Ok(Self { path, temporary, may_replace })
    }

    pub(super) fn write(self, replay: &Replay) -> Result<SavedCall<'_>> {
        let Self { path, mut temporary, may_replace } = self;
        let json = replay.to_json();
        temporary.write_all(json.as_bytes()).map_err(|error| unwritable(&path, &error))?;
        let persisted =
            if may_replace { temporary.persist(&path) } else { temporary.persist_noclobber(&path) };
        persisted.map_err(|failed| unwritable(&path, &failed.error))?;
        Ok(SavedCall {
            file: path.display().to_string(),
            bytes: json.len(),
            rows: replay.rows(),
            call: replay.call(),
            outcome: replay.recorded(),
        })
    }
}

fn unwritable(path: &Path, error: &io::Error) -> CliError {
    CliError::host(format!("cannot write {}: {error}", path.display()))
}

#[derive(Debug, Serialize)]
pub(super) struct SavedCall<'a> {
    file: String,
    bytes: usize,
    rows: usize,
    call: &'a Call,
    outcome: &'a Outcome,
}

impl SavedCall<'_> {
    pub(super) fn text(&self) -> String {
        let Self { file, bytes, rows, call, outcome } = self;
        let rows = if *rows == 1 { "1 row".to_owned() } else { format!("{rows} rows") };
        format!(
            "{}\n{}\n\n\
             saved {file}: {rows}, {bytes} bytes. It contains your users' data, so read it before you share it\n  \
             Rust        quorate_sim::replay::<MyModule>({file:?});\n  \
             TypeScript  await replay({file:?});\n  \
             CLI         quorate replay run {file} --module FILE",
            call.to_string().trim_end(),
            outcome.to_string().trim_end(),
        )
    }
}
