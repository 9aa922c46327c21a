//! The local file that records how far an import has come in one cluster.
//!
//! Each command has an idempotency key, but that alone cannot prevent a repeat: the cluster forgets these keys, and an
//! edited input has different ones. With the journal, a later run skips the finished commands by itself. It relies on
//! the cluster only for the batch that was in flight.
//!
//! The journal counts the commands that are *done*. Each later command is in one of two states:
//!
//! - *Unsent*: it has not taken effect. [`Journal::begin_attempt`] makes it pending.
//! - *Pending*: it may have taken effect. Once it is applied, [`Journal::advance`] makes it done. If it is refused,
//!   [`Journal::note_refusal`] makes it unsent again, with a new idempotency key.
//!
//! A command is sent only after the file on disk says that it is pending. After a crash, the next run thus repeats that
//! command with the same idempotency key and chain, but only while the cluster is sure to remember them.
//!
//! Release 0.1.3 wrote such journals. Their fields, their names and the way in which keys are derived must not change.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use serde::{Deserialize, Serialize};

use super::label::ImportLabel;
use crate::keyed::{ChainStart, REPEATABLE_TIME, digest};
use crate::{CliError, ErrorKind, Result, Slug};

/// The JSON is padded to this length. Each write then replaces one sector, so a crash leaves the old or the new state.
const FILE_BYTES: usize = 512;
/// Precedes the hash of pending commands in a chain. Release 0.1.4 would run them again, but now takes them for changed.
const CHAINED_PREFIX: &str = "chain ";

/// The content of the file.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
struct ImportState {
    /// A hash over all commands that the input had in the first run. Every idempotency key is derived from it. Empty
    /// until the import has begun.
    id: String,
    /// The log index of the last reinstallation (an activation that deleted all data) before the import, or 0.
    reinstalled: u64,
    /// The log index and time of the last activation of a module before the import. It serves to recognise a cluster
    /// that was restored from a backup of this one: that cluster has a new id, but the same activation (`past.rs`).
    activation: String,
    /// The number of commands that are applied, or that the user has skipped with `--from-line`.
    done: usize,
    /// The [`chain_hash`] of the commands that are done.
    hash: String,
    /// Number of refusals of the next command. This number goes into the command's idempotency key, because the
    /// cluster would answer an unchanged key with the stored refusal.
    refusals: u32,
    /// The last pending command.
    pending: Option<PendingCommand>,
    /// The number of pending commands if they were sent in a chain, and otherwise 0.
    #[serde(default, skip_serializing_if = "is_zero")]
    chained: usize,
    /// The hash of all commands, if they came from a pipe and the last run has reached its end. A pipe has no path, so
    /// its journal is named after its first command. Two inputs with the same first command thus share a journal, and
    /// this hash tells them apart.
    #[serde(default)]
    finished: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    label: Option<ImportLabel>,
    /// The hash of all commands that the input had in the last run. Releases before 0.1.6 do not write it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    input: Option<String>,
    /// The time at which a run first reached the end of `input`, in microseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    finished_at: Option<u64>,
}

fn is_zero(count: &usize) -> bool {
    *count == 0
}

/// A command whose outcome is unknown. In the file, this is an array of its two fields.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(from = "(String, SystemTime)", into = "(String, SystemTime)")]
struct PendingCommand {
    /// The [`chain_hash`] of all commands up to and including this one.
    hash: String,
    first_attempt: SystemTime,
}

impl From<(String, SystemTime)> for PendingCommand {
    fn from((hash, first_attempt): (String, SystemTime)) -> Self {
        Self { hash, first_attempt }
    }
}

impl From<PendingCommand> for (String, SystemTime) {
    fn from(pending: PendingCommand) -> Self {
        (pending.hash, pending.first_attempt)
    }
}

/// An open journal. Its file is locked. Only [`Self::begin_attempt`] and [`Self::save`] write to it.
pub(super) struct Journal {
    path: PathBuf,
    file: File,
    state: ImportState,
}

impl Journal {
    /// Opens or creates the file. Fails while another import has it open.
    pub(super) fn open(path: PathBuf) -> Result<Self> {
        let mut journal = Self::open_as_empty(path)?;
        let state = read_state(&journal.file);
        journal.state = state.map_err(|error| unusable(&journal.path, &error))?;
        Ok(journal)
    }

    /// Like [`Self::open`], but ignores the content of the file, even if it is damaged.
    pub(super) fn open_as_empty(path: PathBuf) -> Result<Self> {
        match open_locked(&path) {
            Ok(file) => Ok(Self { path, file, state: ImportState::default() }),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                let text = "the same import is running already";
                Err(CliError::refused(Slug::NotApplied, text)
                    .hint("nothing was sent; wait until the other process has ended"))
            }
            Err(error) => Err(unusable(&path, &error)),
        }
    }

    /// Returns true if no import has begun.
    pub(super) fn is_empty(&self) -> bool {
        self.state.id.is_empty()
    }

    /// Returns the log index of the last reinstallation before the import began, or 0.
    pub(super) fn reinstall_index(&self) -> u64 {
        self.state.reinstalled
    }

    /// Forgets all progress, and begins a new import. The id of the import starts as `id_seed`. To complete the id,
    /// the caller must then pass every command of the input to [`Self::add_to_id`].
    pub(super) fn restart(
        &mut self,
        id_seed: String,
        label: Option<&ImportLabel>,
        reinstall_index: u64,
        activation: String,
    ) {
        self.state = ImportState {
            id: id_seed,
            label: label.cloned(),
            reinstalled: reinstall_index,
            activation,
            ..ImportState::default()
        };
    }

    pub(super) fn add_to_id(&mut self, command: &str) {
        self.state.id = chain_hash(&self.state.id, command);
    }

    pub(super) fn done_count(&self) -> usize {
        self.state.done
    }

    pub(super) fn pending_count(&self) -> usize {
        if self.state.pending.is_some() { self.state.chained.max(1) } else { 0 }
    }

    /// Returns the number of commands that are done or pending.
    pub(super) fn sent_count(&self) -> usize {
        self.state.done + self.pending_count()
    }

    /// Returns the hash of the commands that are done or pending.
    pub(super) fn sent_hash(&self) -> &str {
        match &self.state.pending {
            Some(pending) => pending.hash.trim_start_matches(CHAINED_PREFIX),
            None => &self.state.hash,
        }
    }

    /// Returns the hash of the input, if that was a pipe and the last run has reached its end.
    pub(super) fn finished_pipe(&self) -> Option<&str> {
        self.state.finished.as_deref()
    }

    pub(super) fn finished_at(&self) -> Option<u64> {
        self.state.finished_at
    }

    /// Records the hash of all commands of this run. A finished import is unfinished again if its file has grown.
    pub(super) fn set_input(&mut self, hash: &str) {
        if self.state.input.as_deref() != Some(hash) {
            self.state.input = Some(hash.to_owned());
            self.state.finished_at = None;
        }
    }

    /// Records that all commands of the input are done.
    pub(super) fn finish(&mut self, pipe_hash: Option<&str>) {
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        self.state.finished_at.get_or_insert(now.as_micros() as u64);
        self.state.finished = pipe_hash.map(str::to_owned);
    }

    /// Returns the idempotency key of the next command, or of the one `offset` commands after it.
    pub(super) fn idempotency_key(&self, offset: usize) -> [u8; 16] {
        let refusals = if offset == 0 { self.state.refusals } else { 0 };
        digest(&format!("{} {} {refusals}", self.state.id, self.state.done + offset))
    }

    /// All commands of an import form one chain, in which the next command has this position.
    pub(super) fn chain_start(&self) -> ChainStart {
        ChainStart { chain: digest(&self.state.id), number: self.state.done as u64 }
    }

    /// Call this before each attempt to send the next commands. It saves them as pending. It fails if an earlier attempt
    /// is so old that the cluster may have forgotten it.
    pub(super) fn begin_attempt<'c>(
        &mut self,
        commands: impl ExactSizeIterator<Item = &'c str>,
        is_chained: bool,
    ) -> Result<()> {
        let now = SystemTime::now();
        let first_attempt =
            self.state.pending.as_ref().map_or(now, |pending| pending.first_attempt);
        if !now.duration_since(first_attempt).is_ok_and(|age| age < REPEATABLE_TIME) {
            let text = "an earlier attempt may have been applied, and the cluster may have forgotten it by now";
            return Err(CliError::new(ErrorKind::Unknown, Slug::OutcomeUnknown, text));
        }
        let count = commands.len();
        let saved_count = if is_chained { self.state.chained } else { self.pending_count() };
        if count <= saved_count {
            return Ok(());
        }
        let hash =
            commands.fold(self.state.hash.clone(), |hash, command| chain_hash(&hash, command));
        let hash = if is_chained { format!("{CHAINED_PREFIX}{hash}") } else { hash };
        self.state.pending = Some(PendingCommand { hash, first_attempt });
        self.state.chained = if is_chained { count } else { 0 };
        self.save()
    }

    /// Marks the next command as done.
    pub(super) fn advance(&mut self, command: &str) {
        self.state.hash = chain_hash(&self.state.hash, command);
        self.state.done += 1;
        self.state.refusals = 0;
        self.state.chained = self.state.chained.saturating_sub(1);
        if self.state.chained == 0 {
            self.state.pending = None;
        }
    }

    /// Gives the next command a new idempotency key. It is unsent again, and so are the commands that waited for it.
    pub(super) fn note_refusal(&mut self) {
        self.state.refusals += 1;
        self.state.pending = None;
        self.state.chained = 0;
    }

    /// Returns once the state is on disk.
    pub(super) fn save(&self) -> Result<()> {
        write_state(&self.file, &self.state).map_err(|error| unusable(&self.path, &error))
    }
}

/// An import that has sent some of its commands, and has not reached its end.
pub(super) struct UnfinishedImport {
    pub(super) label: Option<ImportLabel>,
}

/// The journals of one import, one for each cluster to which it was sent. Their names are `import-INPUT-CLUSTER.json`, or
/// with a label `import-INPUT.LABEL-CLUSTER.json`.
pub(super) struct JournalFiles<'a> {
    directory: &'a Path,
    /// The part of the names that all imports of the input share.
    input_prefix: String,
    /// The part of the names before the id of the cluster.
    prefix: String,
}

impl<'a> JournalFiles<'a> {
    /// `origin` identifies the input: it is the path of a file, or the first command of a pipe.
    pub(super) fn new(directory: &'a Path, origin: &str, label: Option<&ImportLabel>) -> Self {
        let input_prefix = format!("import-{}", hex::encode(digest(origin)));
        let prefix = match label {
            Some(label) => format!("{input_prefix}.{}-", hex::encode(digest(&label.to_string()))),
            None => format!("{input_prefix}-"),
        };
        Self { directory, input_prefix, prefix }
    }

    pub(super) fn path_for(&self, cluster_id: &str) -> PathBuf {
        self.directory.join(self.name_for(cluster_id))
    }

    /// Returns true if the cluster has a readable journal.
    pub(super) fn exists_for(&self, cluster_id: &str) -> bool {
        !self.readable_states(|name| name == self.name_for(cluster_id)).is_empty()
    }

    /// Returns, from each readable journal, the last activation before its import began.
    pub(super) fn activations(&self) -> Vec<String> {
        let states = self.readable_states(|name| name.starts_with(&self.prefix));
        states.into_iter().map(|state| state.activation).collect()
    }

    /// Looks among all labels for an unfinished import whose commands have the hash `input`, and whose data the last
    /// reinstallation has not deleted.
    pub(super) fn find_unfinished(
        &self,
        cluster_id: &str,
        input: &str,
        reinstall_index: u64,
    ) -> Option<UnfinishedImport> {
        let suffix = format!("-{cluster_id}.json");
        let states = self.readable_states(|name| {
            name.starts_with(&self.input_prefix) && name.ends_with(&suffix)
        });
        let is_unfinished = |state: &ImportState| {
            state.input.as_deref() == Some(input)
                && state.reinstalled == reinstall_index
                && state.finished_at.is_none()
                && (state.done > 0 || state.pending.is_some())
        };
        states.into_iter().find(is_unfinished).map(|state| UnfinishedImport { label: state.label })
    }

    fn name_for(&self, cluster_id: &str) -> String {
        format!("{}{cluster_id}.json", self.prefix)
    }

    /// Reads the journals whose file names are wanted. Skips damaged ones.
    fn readable_states(&self, is_wanted: impl Fn(&str) -> bool) -> Vec<ImportState> {
        let Ok(entries) = fs::read_dir(self.directory) else { return Vec::new() };
        let mut states = Vec::new();
        for entry in entries.flatten() {
            if is_wanted(&entry.file_name().to_string_lossy())
                && let Ok(json) = fs::read(entry.path())
                && let Ok(state) = serde_json::from_slice(&json)
            {
                states.push(state);
            }
        }
        states
    }
}

/// Extends the hash of a sequence of commands by one more. The hash of no command is the empty string.
pub(super) fn chain_hash(hash: &str, command: &str) -> String {
    hex::encode(digest(&format!("{hash} {command}")))
}

/// Fails with [`io::ErrorKind::WouldBlock`] if the file is locked already.
fn open_locked(path: &Path) -> io::Result<File> {
    if let Some(directory) = path.parent() {
        fs::create_dir_all(directory)?;
    }
    let file = File::options().read(true).write(true).create(true).truncate(false).open(path)?;
    file.try_lock()?;
    Ok(file)
}

fn read_state(mut file: &File) -> io::Result<ImportState> {
    let mut json = String::new();
    file.read_to_string(&mut json)?;
    if json.is_empty() {
        return Ok(ImportState::default());
    }
    Ok(serde_json::from_str(&json)?)
}

fn write_state(file: &File, state: &ImportState) -> io::Result<()> {
    let json = serde_json::to_string(state)?;
    let padded = format!("{json:FILE_BYTES$}");
    file.write_all_at(padded.as_bytes(), 0)?;
    file.sync_data()
}

fn unusable(path: &Path, error: &io::Error) -> CliError {
    CliError::host(format!("cannot keep the progress in {}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Exit;

    #[test]
    fn pending_command_is_repeated_only_unchanged_and_in_time() {
        let directory = tempfile::tempdir().unwrap();
        let open = || Journal::open(directory.path().join("journal"));
        let hash_of_a = chain_hash("", "a");

        let mut first = open().unwrap();
        first.advance("a");
        first.begin_attempt(["b"].into_iter(), false).unwrap();
        // `first` holds the lock on the file.
        assert_eq!(open().err().map(|error| error.exit()), Some(Exit::REFUSED));
        let first_key = first.idempotency_key(0);
        drop(first);

        let mut second = open().unwrap();
        assert_eq!(second.idempotency_key(0), first_key);
        assert_eq!(second.sent_count(), 2);
        assert_eq!(second.sent_hash(), chain_hash(&hash_of_a, "b"));
        assert_eq!(second.begin_attempt(["b"].into_iter(), false), Ok(()));
        // Make the first attempt so old that the cluster may have forgotten its idempotency key.
        second.state.pending.as_mut().unwrap().first_attempt -= REPEATABLE_TIME;
        assert_eq!(
            second.begin_attempt(["b"].into_iter(), false).unwrap_err().exit(),
            Exit::UNKNOWN
        );

        second.note_refusal();
        assert_ne!(second.idempotency_key(0), first_key);
        assert_eq!(second.sent_count(), 1);
        assert_eq!(second.sent_hash(), hash_of_a);
    }

    #[test]
    fn batch_stays_pending_until_its_last_command_is_done() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let open = || Journal::open(file.path().to_owned()).unwrap();
        let mut first = open();
        first.begin_attempt(["a", "b", "c"].into_iter(), true).unwrap();
        let key_of_b = first.idempotency_key(1);
        drop(first);

        // The next run begins with a smaller batch.
        let mut second = open();
        second.begin_attempt(["a"].into_iter(), true).unwrap();
        second.advance("a");
        assert_eq!(second.idempotency_key(0), key_of_b);
        assert_eq!(second.pending_count(), 2);
        assert_eq!(second.sent_hash(), chain_hash(&chain_hash(&chain_hash("", "a"), "b"), "c"));
        second.advance("b");
        second.advance("c");
        assert_eq!(second.pending_count(), 0);
    }

    #[test]
    fn largest_state_fits_into_one_sector() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut journal = Journal::open(file.path().to_owned()).unwrap();
        let label = "x".repeat(64).parse().unwrap();
        let activation = format!("{} 2026-01-02T03:04:05.678Z", u64::MAX);
        journal.restart(chain_hash("", "id"), Some(&label), u64::MAX, activation);
        journal.set_input(&chain_hash("", "input"));
        journal.advance("a");
        journal.state.done = 1 << 40;
        journal.state.refusals = u32::MAX;
        journal.begin_attempt(["b"; 1000].into_iter(), true).unwrap();
        assert_eq!(fs::read(&file).unwrap().len(), FILE_BYTES);
    }

    #[test]
    fn released_journal_keeps_its_bytes_and_its_idempotency_key() {
        let json = concat!(
            r#"{"id":"ab","reinstalled":7,"activation":"9 2026-01-02T03:04:05Z","done":2,"hash":"cd","#,
            r#""refusals":1,"pending":["ef",{"secs_since_epoch":5,"nanos_since_epoch":6}],"finished":null}"#,
        );
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, json).unwrap();
        let journal = Journal::open(file.path().to_owned()).unwrap();
        // The key is derived from the fields `id`, `done` and `refusals`.
        assert_eq!(journal.idempotency_key(0), digest("ab 2 1"));
        assert_eq!(journal.sent_hash(), "ef");
        journal.save().unwrap();
        assert_eq!(fs::read_to_string(&file).unwrap(), format!("{json:512}"));
    }
}
