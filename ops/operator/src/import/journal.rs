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

use std::collections::HashSet;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use serde::{Deserialize, Serialize};

use super::file::CommandFile;
use super::label::ImportLabel;
use super::past::Past;
use crate::keyed::{ChainStart, REPEATABLE_TIME, digest};
use crate::{CliError, ErrorKind, Result, Slug};

/// The JSON is padded to this length. Each write then replaces one sector, so a crash leaves the old or the new state.
const FILE_BYTES: usize = 512;
/// Precedes the hash of pending commands in a chain. Release 0.1.4 would run them again, but now takes them for changed.
const CHAINED_PREFIX: &str = "chain ";

/// The content of the file.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct ImportState {
    /// A hash over all commands that the input had in the first run. Every idempotency key is derived from it. Empty
    /// until the import has begun.
    pub(super) id: String,
    /// The log index of the last reinstallation (an activation that deleted all data) before the import, or 0.
    pub(super) reinstalled: u64,
    /// The log index and time of the last activation of a module before the import. It serves to recognise a cluster
    /// restored from a backup of this one: that cluster has a new id, but the same activation (`past.rs`).
    activation: String,
    /// The number of commands that are applied, or that the user has skipped with `--from-line`.
    pub(super) done: usize,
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
    pub(super) finished: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    label: Option<ImportLabel>,
    /// The hash of all commands that the input had in the last run. Releases before 0.1.6 do not write it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    input: Option<String>,
    /// The time at which a run first reached the end of `input`, in microseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) finished_at: Option<u64>,
}

impl ImportState {
    /// Begins an import. The caller completes `id` with [`chain_hash`] and every command of the input.
    pub(super) fn new(id: String, label: Option<ImportLabel>, past: &Past<'_>) -> Self {
        let activation = past.last_activation.clone();
        Self { id, label, reinstalled: past.reinstall_index, activation, ..Self::default() }
    }

    pub(super) fn pending_count(&self) -> usize {
        if self.pending.is_some() { self.chained.max(1) } else { 0 }
    }

    /// Returns the number of commands that are done or pending.
    pub(super) fn sent_count(&self) -> usize {
        self.done + self.pending_count()
    }

    pub(super) fn sent_hash(&self) -> &str {
        let pending = self.pending.as_ref();
        pending
            .map_or(&self.hash, |PendingCommand(hash, _)| hash.trim_start_matches(CHAINED_PREFIX))
    }

    /// Returns the hashes by which this import is recognised at the start of a file: that of its whole input, and that of
    /// the commands that it has sent, unless it is finished.
    fn known_hashes(&self) -> impl Iterator<Item = &str> {
        let sent = if self.finished_at.is_none() { Some(self.sent_hash()) } else { None };
        self.input.as_deref().into_iter().chain(sent)
    }
}

fn is_zero(count: &usize) -> bool {
    *count == 0
}

/// A command whose outcome is unknown: the [`chain_hash`] of all commands up to and including it, and the time of its
/// first attempt.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct PendingCommand(String, SystemTime);

/// An open journal. Its file is locked. Only [`Self::begin_attempt`] and [`Self::save`] write to it.
pub(super) struct Journal {
    path: PathBuf,
    file: File,
    pub(super) state: ImportState,
}

impl Journal {
    /// Opens or creates the file. Fails while another import has it open. `starts_over` ignores its content, even if it is
    /// damaged.
    pub(super) fn open(path: PathBuf, starts_over: bool) -> Result<Self> {
        let open = || -> io::Result<Self> {
            path.parent().map_or(Ok(()), fs::create_dir_all)?;
            let file =
                File::options().read(true).write(true).create(true).truncate(false).open(&path)?;
            file.try_lock()?;
            let json = if starts_over { String::new() } else { io::read_to_string(&file)? };
            let state =
                if json.is_empty() { ImportState::default() } else { serde_json::from_str(&json)? };
            Ok(Self { path: path.clone(), file, state })
        };
        open().map_err(|error| match error.kind() {
            io::ErrorKind::WouldBlock => {
                CliError::refused(Slug::NotApplied, "the same import is running already")
                    .hint("nothing was sent; wait until the other process has ended")
            }
            _ => unusable(&path, &error),
        })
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
            self.state.pending.as_ref().map_or(now, |PendingCommand(_, time)| *time);
        if !now.duration_since(first_attempt).is_ok_and(|age| age < REPEATABLE_TIME) {
            let text = "an earlier attempt may have been applied, and the cluster may have forgotten it by now";
            return Err(CliError::new(ErrorKind::Unknown, Slug::OutcomeUnknown, text));
        }
        let count = commands.len();
        let saved_count = if is_chained { self.state.chained } else { self.state.pending_count() };
        if count <= saved_count {
            return Ok(());
        }
        let hash =
            commands.fold(self.state.hash.clone(), |hash, command| chain_hash(&hash, command));
        let hash = if is_chained { format!("{CHAINED_PREFIX}{hash}") } else { hash };
        self.state.pending = Some(PendingCommand(hash, first_attempt));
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
        self.withdraw();
    }

    /// Makes the pending commands unsent again. They keep their idempotency keys.
    pub(super) fn withdraw(&mut self) {
        self.state.pending = None;
        self.state.chained = 0;
    }

    /// Returns once the state is on disk.
    pub(super) fn save(&self) -> Result<()> {
        write_state(&self.file, &self.state).map_err(|error| unusable(&self.path, &error))
    }
}

/// The journals of all imports. Their names are `import-ORIGIN-CLUSTER.json`, or with a label
/// `import-ORIGIN.LABEL-CLUSTER.json`.
pub(super) struct JournalFiles {
    directory: PathBuf,
    /// The part of the names of this import before the id of the cluster.
    prefix: String,
    /// The hash of the commands of this import.
    input: String,
    /// Damaged journals are left out.
    journals: Vec<SavedJournal>,
}

struct SavedJournal {
    name: String,
    state: ImportState,
    /// True if that import has the same label but another origin, and this input begins with its commands. The file
    /// may have moved, or two files may have equal lines.
    is_twin: bool,
}

impl JournalFiles {
    pub(super) fn read(
        directory: PathBuf,
        file: &CommandFile,
        label: Option<&ImportLabel>,
    ) -> Result<Self> {
        let hash_of = |text: &str| hex::encode(digest(text));
        let label_part = label.map(|label| format!(".{}", hash_of(&label.to_string())));
        let prefix = format!("import-{}{}-", hash_of(&file.origin), label_part.unwrap_or_default());
        let mut journals = Vec::new();
        for entry in fs::read_dir(&directory).into_iter().flatten().flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            if name.starts_with("import-")
                && let Ok(json) = fs::read(entry.path())
                && let Ok(state) = serde_json::from_slice::<ImportState>(&json)
            {
                let is_twin = state.label.as_ref() == label && !name.starts_with(&prefix);
                journals.push(SavedJournal { name, state, is_twin });
            }
        }
        let candidates = journals.iter().filter(|journal| journal.is_twin);
        let wanted: HashSet<_> =
            candidates.flat_map(|journal| journal.state.known_hashes()).collect();
        let mut found = HashSet::new();
        let mut hash = String::new();
        for command in file.commands().take_while(|_| !wanted.is_empty()) {
            hash = chain_hash(&hash, command?.json.get());
            found.extend(wanted.get(&*hash).map(ToString::to_string));
        }
        for SavedJournal { state, is_twin, .. } in &mut journals {
            *is_twin &= state.known_hashes().any(|hash| found.contains(hash));
        }
        Ok(Self { directory, prefix, input: file.hash.clone(), journals })
    }

    pub(super) fn path_for(&self, cluster_id: &str) -> PathBuf {
        self.directory.join(format!("{}{cluster_id}.json", self.prefix))
    }

    /// Compares this import with the others. `activations` are those of the cluster since its last reinstallation.
    pub(super) fn relatives(
        &self,
        cluster_id: &str,
        reinstall_index: u64,
        activations: &[String],
    ) -> Relatives {
        let suffix = format!("-{cluster_id}.json");
        let is_here = |journal: &SavedJournal| journal.name.ends_with(&suffix);
        let is_own = |journal: &SavedJournal| journal.name.starts_with(&self.prefix);
        let mut begun = self.journals.iter().filter(|journal| {
            is_here(journal)
                && journal.state.reinstalled == reinstall_index
                && journal.state.sent_count() > 0
        });
        if begun.clone().any(is_own) {
            return Relatives::default();
        }
        // There is no journal for this cluster, but the journal of another cluster names one of its activations.
        let mut same = self.journals.iter().filter(|journal| journal.is_twin || is_own(journal));
        let is_restored = !same.clone().any(is_here)
            && same.any(|journal| activations.contains(&journal.state.activation));
        let twins = begun.clone().filter(|journal| journal.is_twin);
        let twin = twins.max_by_key(|journal| journal.state.sent_count());
        let unfinished = begun.find(|SavedJournal { state, is_twin, .. }| {
            !is_twin && state.input.as_ref() == Some(&self.input) && state.finished_at.is_none()
        });
        Relatives {
            is_restored,
            twin: twin.map(|journal| self.directory.join(&journal.name)),
            unfinished: unfinished.map(|journal| journal.state.label.clone()),
        }
    }
}

/// The earlier imports that a new one could repeat.
#[derive(Default)]
pub(super) struct Relatives {
    /// True if the input was sent to the cluster from which this one was restored.
    pub(super) is_restored: bool,
    /// The journal of a [twin](SavedJournal::is_twin).
    pub(super) twin: Option<PathBuf>,
    /// The label of a different import that has sent only a part of the same commands.
    pub(super) unfinished: Option<Option<ImportLabel>>,
}

/// Extends the hash of a sequence of commands by one more. The hash of no command is the empty string.
pub(super) fn chain_hash(hash: &str, command: &str) -> String {
    // This runs four times for each command. `format!` and `hex::encode` would grow their strings piece by piece.
    let mut digits = [0; 32];
    hex::encode_to_slice(digest(&[hash, " ", command].concat()), &mut digits)
        .expect("each byte has two digits");
    str::from_utf8(&digits).expect("the digits are ASCII").to_owned()
}

fn write_state(file: &File, state: &ImportState) -> io::Result<()> {
    let json = serde_json::to_string(state)?;
    let padded = format!("{json:FILE_BYTES$}");
    file.write_all_at(padded.as_bytes(), 0)?;
    file.sync_data()
}

pub(super) fn unusable(path: &Path, error: &io::Error) -> CliError {
    CliError::host(format!("cannot keep the progress in {}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Exit;

    #[test]
    fn pending_command_is_repeated_only_unchanged_and_in_time() {
        let directory = tempfile::tempdir().unwrap();
        let open = || Journal::open(directory.path().join("journal"), false);
        let hash_of_a = chain_hash("", "a");
        assert_eq!(chain_hash("ab", "c"), hex::encode(digest("ab c")));

        let mut first = open().unwrap();
        first.advance("a");
        first.begin_attempt(["b"].into_iter(), false).unwrap();
        // `first` holds the lock on the file.
        assert_eq!(open().err().map(|error| error.exit()), Some(Exit::REFUSED));
        let first_key = first.idempotency_key(0);
        drop(first);

        let mut second = open().unwrap();
        assert_eq!(second.idempotency_key(0), first_key);
        assert_eq!(second.state.sent_count(), 2);
        assert_eq!(second.state.sent_hash(), chain_hash(&hash_of_a, "b"));
        assert_eq!(second.begin_attempt(["b"].into_iter(), false), Ok(()));
        // Make the first attempt so old that the cluster may have forgotten its idempotency key.
        second.state.pending.as_mut().unwrap().1 -= REPEATABLE_TIME;
        assert_eq!(
            second.begin_attempt(["b"].into_iter(), false).unwrap_err().exit(),
            Exit::UNKNOWN
        );

        second.note_refusal();
        assert_ne!(second.idempotency_key(0), first_key);
        assert_eq!(second.state.sent_count(), 1);
        assert_eq!(second.state.sent_hash(), hash_of_a);
    }

    #[test]
    fn batch_stays_pending_until_its_last_command_is_done() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let open = || Journal::open(file.path().to_owned(), false).unwrap();
        let mut first = open();
        first.begin_attempt(["a", "b", "c"].into_iter(), true).unwrap();
        let key_of_b = first.idempotency_key(1);
        drop(first);

        // The next run begins with a smaller batch.
        let mut second = open();
        second.begin_attempt(["a"].into_iter(), true).unwrap();
        second.advance("a");
        assert_eq!(second.idempotency_key(0), key_of_b);
        assert_eq!(second.state.pending_count(), 2);
        assert_eq!(
            second.state.sent_hash(),
            chain_hash(&chain_hash(&chain_hash("", "a"), "b"), "c")
        );
        second.advance("b");
        second.advance("c");
        assert_eq!(second.state.pending_count(), 0);
    }

    #[test]
    fn largest_state_fits_into_one_sector() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut journal = Journal::open(file.path().to_owned(), false).unwrap();
        let label = "x".repeat(64).parse().unwrap();
        let activation = format!("{} 2026-01-02T03:04:05.678Z", u64::MAX);
        journal.state = ImportState {
            id: chain_hash("", "id"),
            label: Some(label),
            reinstalled: u64::MAX,
            activation,
            ..ImportState::default()
        };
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
        let journal = Journal::open(file.path().to_owned(), false).unwrap();
        // The key is derived from the fields `id`, `done` and `refusals`.
        assert_eq!(journal.idempotency_key(0), digest("ab 2 1"));
        assert_eq!(journal.state.sent_hash(), "ef");
        journal.save().unwrap();
        assert_eq!(fs::read_to_string(&file).unwrap(), format!("{json:512}"));
    }
}
