//! The local file that says how far an import has come.
//!
//! Idempotency keys expire, and they change if the input is edited. With the journal, a later run needs the cluster's
//! memory for one command at most.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use serde::{Deserialize, Serialize};

use crate::client::keyed::{REPEATABLE_TIME, digest};
use crate::error::{CliError, Result, Slug};
use crate::exit_code::Exit;

/// Each write replaces one sector, so a crash leaves the old or the new state.
const FILE_BYTES: usize = 512;

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct ImportState {
    /// The common part of all idempotency keys.
    pub(super) id: String,
    /// The log index of the last reinstallation before the import, or 0.
    pub(super) reinstalled: u64,
    /// The index and time of the last activation before the import. A restore keeps them.
    pub(super) activation: String,
    /// The number of commands that are applied or skipped, and their hash.
    pub(super) done: usize,
    pub(super) hash: String,
    /// The number of refusals of the next command. The cluster would repeat a refusal for the same idempotency key.
    pub(super) refusals: u32,
    /// The hash of the next command and the time of its first attempt, while its outcome is unknown.
    pub(super) pending: Option<(String, SystemTime)>,
    /// The hash of all commands of a pipe, if the last run has reached its end.
    #[serde(default)]
    pub(super) finished: Option<String>,
}

pub(super) struct Journal {
    path: PathBuf,
    file: File,
    pub(super) state: ImportState,
}

impl Journal {
    /// Opens or creates the file. The state of a new one has no id. With `is_reset`, the content is ignored.
    /// Fails while another import has the file.
    pub(super) fn open(path: PathBuf, is_reset: bool) -> Result<Self> {
        let open = || -> io::Result<(File, ImportState)> {
            path.parent().map(fs::create_dir_all).transpose()?;
            let mut file =
                File::options().read(true).write(true).create(true).truncate(false).open(&path)?;
            file.try_lock()?;
            let mut text = String::new();
            if is_reset || file.read_to_string(&mut text)? == 0 {
                return Ok((file, ImportState::default()));
            }
            Ok((file, serde_json::from_str(&text)?))
        };
        let (file, state) = open().map_err(|error| match error.kind() {
            io::ErrorKind::WouldBlock => {
                CliError::new(Exit::REFUSED, Slug::NotApplied, "the same import is running already")
                    .hint("nothing was sent; wait until the other process has ended")
            }
            _ => unusable(&path, &error),
        })?;
        Ok(Self { path, file, state })
    }

    /// Returns the number of commands that are done or pending, and their hash.
    pub(super) fn sent(&self) -> (usize, &str) {
        match &self.state.pending {
            Some((hash, _)) => (self.state.done + 1, hash),
            None => (self.state.done, &self.state.hash),
        }
    }

    /// Returns the idempotency key of the next command.
    pub(super) fn key(&self) -> [u8; 16] {
        digest(&format!("{} {} {}", self.state.id, self.state.done, self.state.refusals))
    }

    /// Call this before each attempt. Fails if the cluster may have forgotten an earlier one.
    pub(super) fn begin(&mut self, command: &str) -> Result<()> {
        let Some((_, since)) = &self.state.pending else {
            self.state.pending = Some((chained(&self.state.hash, command), SystemTime::now()));
            return self.save();
        };
        if since.elapsed().is_ok_and(|age| age < REPEATABLE_TIME) {
            return Ok(());
        }
        let text = "an earlier attempt may have been applied, and the cluster may have forgotten it by now";
        Err(CliError::new(Exit::UNKNOWN, Slug::OutcomeUnknown, text))
    }

    /// Goes on to the next command. The next [`Self::begin`] saves this.
    pub(super) fn advance(&mut self, command: &str) {
        let state = &mut self.state;
        state.hash = chained(&state.hash, command);
        (state.done, state.refusals, state.pending) = (state.done + 1, 0, None);
    }

    pub(super) fn note_refusal(&mut self) {
        self.state.refusals += 1;
        self.state.pending = None;
    }

    pub(super) fn save(&self) -> Result<()> {
        let json = serde_json::to_string(&self.state).map_err(io::Error::from);
        json.and_then(|json| self.file.write_all_at(format!("{json:FILE_BYTES$}").as_bytes(), 0))
            .and_then(|()| self.file.sync_data())
            .map_err(|error| unusable(&self.path, &error))
    }
}

/// Returns the states of the readable journals whose names begin with `prefix`.
pub(super) fn states_in(directory: &Path, prefix: &str) -> Vec<ImportState> {
    let files = fs::read_dir(directory).into_iter().flatten().flatten();
    let files = files.filter(|file| file.file_name().to_string_lossy().starts_with(prefix));
    files.filter_map(|file| serde_json::from_slice(&fs::read(file.path()).ok()?).ok()).collect()
}

pub(super) fn chained(hash: &str, command: &str) -> String {
    hex::encode(digest(&format!("{hash} {command}")))
}

fn unusable(path: &Path, error: &io::Error) -> CliError {
    CliError::host(format!("cannot keep the progress in {}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pending_command_is_repeated_only_unchanged_and_in_time() {
        let directory = tempfile::tempdir().unwrap();
        let open = || Journal::open(directory.path().join("journal"), false);
        let mut first = open().unwrap();
        first.advance("a");
        first.begin("b").unwrap();
        assert_eq!(open().err().map(|error| error.exit()), Some(Exit::REFUSED));
        let first_key = first.key();
        drop(first);

        let mut second = open().unwrap();
        assert_eq!(second.key(), first_key);
        assert_eq!(second.sent(), (2, &*chained(&chained("", "a"), "b")));
        assert_eq!(second.begin("b"), Ok(()));
        second.state.pending.as_mut().unwrap().1 -= REPEATABLE_TIME;
        assert_eq!(second.begin("b").unwrap_err().exit(), Exit::UNKNOWN);

        second.note_refusal();
        assert_ne!(second.key(), first_key);
        assert_eq!(second.sent(), (1, &*chained("", "a")));
    }
}
