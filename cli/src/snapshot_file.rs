//! Reads a snapshot file in constant memory.
//!
//! A snapshot has all records of the replicated state, sorted by key: first the metadata, then other records of the
//! host such as sessions, and then the module's data. The file is read forwards only.
//!
//! A snapshot that was saved during a migration also has *undo values*: for each key that the migration has changed,
//! its value from before.

pub(crate) mod problems;
pub(crate) mod target;

use std::fs::File;
use std::io::{self, IsTerminal as _, Read as _, Write as _};
use std::path::Path;

use quorate_core::codec::Record as _;
use quorate_core::context::MODULE_DATA;
use quorate_core::memory::InMemoryState;
use quorate_core::records::{FilledCollections, UndoValue};
use quorate_core::snapshot::{
    CHUNK_BYTES_MAX, SeekableSource, SnapshotDecodeError, SnapshotDecoder, SnapshotHeader,
};
use quorate_core::state::Visit;
use quorate_core::{keys, query, split, stored_modules};
use quorate_operator::Progress as _;
use quorate_rows::ModuleData;

use self::problems::{first_chunk_problem, problem_at_ends, refusal, unreadable};
use crate::error::{CliError, Result};
use crate::options::GlobalArgs;
use crate::terminal::input;
use crate::terminal::progress::ProgressBar;

/// The progress is reported after this many records, because each report reads the clock.
const PROGRESS_RECORDS: u64 = 256;

/// An open snapshot. Shows its progress until it is dropped.
pub(crate) struct SnapshotFile {
    pub(crate) header: SnapshotHeader,
    /// The size of the file.
    pub(crate) bytes: u64,
    /// The records before the sessions, such as the time and the active module.
    pub(crate) metadata: InMemoryState,
    pub(crate) progress: ProgressBar,
    /// Names the file in errors.
    name: String,
    file: File,
    records: Cursor,
    /// A second cursor, if the snapshot was saved during a migration. The values from before the migration are in
    /// separate records, later in the file.
    undo_values: Option<Cursor>,
    /// The collections that were empty before that migration.
    filled: FilledCollections,
}

impl SnapshotFile {
    /// Opens a file, or standard input if `path` is `-`.
    pub(crate) fn open(path: &Path, options: &GlobalArgs) -> Result<Self> {
        let name = input::name(path);
        let file = seekable(path);
        let file = file.map_err(|error| CliError::input(format!("cannot read {name}: {error}")))?;
        Self::new(&file, name, options)
    }

    /// Checks both ends of an open file, and reads its metadata.
    pub(crate) fn new(file: &File, name: String, options: &GlobalArgs) -> Result<Self> {
        let failed = |error| unreadable(&name, error);
        let bytes = file.metadata().map_err(|error| failed(error.into()))?.len();
        if let Some(problem) = problem_at_ends(file, bytes).map_err(|error| failed(error.into()))? {
            return Err(refusal(&name, &problem.text).hint(problem.hint));
        }

        let (mut records, header) = Cursor::open(file).map_err(failed)?;
        let mut metadata = InMemoryState::default();
        // The metadata ends where the records of sessions begin. Of those, the range `profiles` sorts first.
        let (first_session_key, _) = keys::profiles();
        while let Some((key, value)) = records.current.take_if(|(key, _)| *key < first_session_key)
        {
            metadata.0.insert(key, value.into());
            records.advance().map_err(failed)?;
        }

        let migration =
            query::migration(&metadata).map_err(|fault| refusal(&name, &fault.message))?;
        let mut undo_values = None;
        let mut filled = FilledCollections::default();
        // Once a migration is complete or undone, and only cleans up, queries no longer read its undo values.
        if migration.is_some_and(|migration| migration.hides_changes()) {
            let (cursor, _) = Cursor::open(file).map_err(failed)?;
            undo_values = Some(cursor);
            filled = FilledCollections::read(&metadata)
                .map_err(|fault| refusal(&name, &fault.message))?;
        }

        let progress = ProgressBar::new(options);
        progress.begin(header.keys, "reading the snapshot");
        let file = file.try_clone().map_err(|error| failed(error.into()))?;
        Ok(Self { header, bytes, metadata, progress, name, file, records, undo_values, filled })
    }

    /// Returns the chunks of the whole file, which a state store can install.
    pub(crate) fn chunks(&self) -> SeekableSource<&File> {
        SeekableSource(&self.file)
    }

    /// Adds the code of the active module to the metadata, and returns it. Call this before any scan.
    pub(crate) fn read_active_module(&mut self) -> Result<Option<Vec<u8>>> {
        let active = query::active_module(&self.metadata);
        let Some(active) = active.map_err(|fault| self.refusal(&fault.message))? else {
            return Ok(None);
        };
        let record = keys::module(active.hash);
        let chunks = keys::module_chunk(active.hash, 0)..keys::module_chunk(active.hash, u32::MAX);
        while let Some((key, value)) = self.records.current.take_if(|(key, _)| *key < chunks.end) {
            if key == record || chunks.contains(&key) {
                self.metadata.0.insert(key, value.into());
            }
            self.advance_records()?;
        }
        stored_modules::code(&self.metadata, active.hash)
            .map_err(|fault| self.refusal(&fault.message))
    }

    /// Reads and checks the rest of the file.
    pub(crate) fn check_rest(&mut self) -> Result<()> {
        while self.records.current.is_some() {
            self.advance_records()?;
        }
        Ok(())
    }

    pub(crate) fn refusal(&self, problem: &str) -> CliError {
        refusal(&self.name, problem)
    }

    /// Refuses a snapshot in which a split is *settling*: the cluster has switched to its half of the rows, but is
    /// still moving that half to `MODULE_DATA`. A scan would show rows that now belong to the other partition.
    fn check_not_settling(&self) -> Result<()> {
        let split = split::current(&self.metadata).map_err(|fault| self.refusal(&fault.message))?;
        if split.is_some_and(|split| split.is_switched()) {
            let problem = "it was saved right after a split, and still has rows of the other half";
            return Err(self
                .refusal(problem)
                .hint("use a later snapshot. This one can still be restored"));
        }
        Ok(())
    }

    /// Moves `records` to the first key that is at least `key`, and `undo_values` to the first undo value for such a
    /// key.
    fn seek(&mut self, key: &[u8]) -> Result<()> {
        while self.records.is_before(key) {
            self.advance_records()?;
        }
        if let Some(undo_values) = &mut self.undo_values {
            let undo_key = keys::undo(key);
            while undo_values.is_before(&undo_key) {
                undo_values.advance().map_err(|error| unreadable(&self.name, error))?;
            }
        }
        Ok(())
    }

    fn advance_records(&mut self) -> Result<()> {
        self.records.advance().map_err(|error| unreadable(&self.name, error))?;
        if self.records.read.is_multiple_of(PROGRESS_RECORDS) {
            self.progress.set_position(self.records.read);
        }
        Ok(())
    }

    /// Returns the smaller of the module's keys at the two cursors, with its value. If both cursors are at the same
    /// key, the undo value wins. Returns `None` at the end of the module's data.
    fn peek(&self, undo_prefix: &[u8]) -> Option<(&[u8], StoredValue<'_>)> {
        let current = self.records.under(&[MODULE_DATA]);
        let undo = self.undo_values.as_ref().and_then(|cursor| cursor.under(undo_prefix));
        if let Some((undo_key, record)) = undo
            && current.is_none_or(|(current_key, _)| undo_key <= current_key)
        {
            return Some((undo_key, StoredValue::Undo(record)));
        }
        current.map(|(key, value)| (key, StoredValue::Current(value)))
    }
}

/// The value that a snapshot has for a key of the module.
enum StoredValue<'a> {
    Current(&'a [u8]),
    /// An encoded [`UndoValue`], because the migration has changed the key.
    Undo(&'a [u8]),
}

/// Shows the module's data as queries saw it. During a migration, that is the data from before the migration. So a scan
/// merges both cursors, and an undo value replaces the current value of its key.
impl ModuleData for SnapshotFile {
    type Error = CliError;

    fn scan(&mut self, start: &[u8], visit: &mut dyn FnMut(&[u8], &[u8]) -> Visit) -> Result<()> {
        self.check_not_settling()?;
        let (undo_prefix, _) = keys::undos();
        // In the snapshot, the module's keys have the prefix `MODULE_DATA`. Their undo values have `undo_prefix`
        // instead.
        let mut next = [&[MODULE_DATA], start].concat();
        loop {
            self.seek(&next)?;
            let Some((key, stored)) = self.peek(&undo_prefix) else { return Ok(()) };
            next.truncate(1);
            next.extend_from_slice(key);
            let next_step = match stored {
                StoredValue::Current(_) if self.filled.contains(&next) => Visit::More,
                StoredValue::Current(value) => visit(key, value),
                StoredValue::Undo(record) => match UndoValue::from_bytes(record) {
                    Ok(UndoValue(Some(old_value))) => visit(key, &old_value),
                    // Skip a key that the migration has added.
                    Ok(UndoValue(None)) => Visit::More,
                    Err(error) => return Err(self.refusal(&error.to_string())),
                },
            };
            if next_step == Visit::Stop {
                return Ok(());
            }
            // The smallest key after this one.
            next.push(0);
        }
    }
}

/// A position in the records of a file.
struct Cursor {
    decoder: SnapshotDecoder<SeekableSource<File>>,
    /// The key and the value. `None` after the last record.
    current: Option<(Vec<u8>, Vec<u8>)>,
    /// The number of records that were read.
    read: u64,
}

impl Cursor {
    fn open(file: &File) -> Result<(Self, SnapshotHeader), SnapshotDecodeError> {
        // Clones of a file share one offset. Still, two cursors do not disturb each other, because `SeekableSource`
        // seeks to the start of each chunk before it reads.
        let (decoder, header) = SnapshotDecoder::open(SeekableSource(file.try_clone()?))?;
        let mut cursor = Self { decoder, current: None, read: 0 };
        cursor.advance()?;
        Ok((cursor, header))
    }

    fn advance(&mut self) -> Result<(), SnapshotDecodeError> {
        self.current =
            self.decoder.next_record()?.map(|record| (record.key.to_vec(), record.value));
        if self.current.is_some() {
            self.read += 1;
        }
        Ok(())
    }

    /// Returns true if there is a current record, and it comes before `key`.
    fn is_before(&self, key: &[u8]) -> bool {
        self.current.as_ref().is_some_and(|(current, _)| current.as_slice() < key)
    }

    /// Returns the current record with `prefix` removed from its key, or `None` if the key lacks that prefix.
    fn under(&self, prefix: &[u8]) -> Option<(&[u8], &[u8])> {
        let (key, value) = self.current.as_ref()?;
        Some((key.strip_prefix(prefix)?, value))
    }
}

/// Opens a regular file, or copies a pipe to a temporary one.
fn seekable(path: &Path) -> io::Result<File> {
    let is_stdin = path == Path::new("-");
    if is_stdin && io::stdin().is_terminal() {
        return Err(io::Error::other("it is a terminal"));
    }
    if !is_stdin && path.is_file() {
        return File::open(path);
    }
    let mut stream = input::open(path)?;
    let mut copy = tempfile::tempfile()?;
    let mut first_chunk = Vec::new();
    stream.by_ref().take(CHUNK_BYTES_MAX as u64).read_to_end(&mut first_chunk)?;
    copy.write_all(&first_chunk)?;
    // Copy the rest only if this looks like a snapshot. Any other stream might never end.
    if first_chunk_problem(&first_chunk).is_none() {
        io::copy(&mut stream, &mut copy)?;
    }
    Ok(copy)
}

#[cfg(test)]
mod snapshot_file_test;
