//! Reads a snapshot file in constant memory, and explains what is wrong with a bad one.

use std::fs::File;
use std::io::{self, IsTerminal as _};
use std::path::Path;

use quorate_admin_api::data::ModuleData;
use quorate_core::codec::Record as _;
use quorate_core::context::MODULE_DATA;
use quorate_core::memory::InMemoryState;
use quorate_core::records::UndoValue;
use quorate_core::snapshot::{
    CHUNK_BYTES_MAX, SeekableSource, SnapshotDecodeError, SnapshotDecoder, SnapshotHeader,
    SnapshotSource, checked_payload, has_magic,
};
use quorate_core::state::Visit;
use quorate_core::{keys, query};

use crate::error::{CliError, Result, Slug};
use crate::exit_code::Exit;
use crate::options::GlobalArgs;
use crate::terminal::input;
use crate::terminal::progress::Progress;

/// The first bytes of compressed files, and the program that made them.
const COMPRESSORS: [(&[u8], &str); 4] =
    [(b"\x1f\x8b", "gzip"), (b"\x28\xb5\x2f\xfd", "zstd"), (b"\xfd7zXZ", "xz"), (b"BZh", "bzip2")];
const CUT_OFF: &str = "it is cut off, or its end is damaged";
const COPY_HINT: &str = "use another copy, or save a new snapshot";

/// Returns the problem and a hint if a file with this first chunk is not a sound snapshot.
pub(crate) fn first_chunk_problem(chunk: &[u8]) -> Option<(String, String)> {
    if checked_payload(0, chunk).is_some() {
        return None;
    }
    if has_magic(chunk) {
        let problem = if chunk.len() < CHUNK_BYTES_MAX { CUT_OFF } else { "its start is damaged" };
        return Some((problem.to_owned(), COPY_HINT.to_owned()));
    }
    if let Some((_, program)) = COMPRESSORS.iter().find(|(magic, _)| chunk.starts_with(magic)) {
        let hint = format!("run `{program} -dc FILE | quorate ...`, with - as the file");
        return Some((format!("it is compressed with {program}"), hint));
    }
    let problem =
        if chunk.is_empty() { "it is empty" } else { "it is damaged, or is not a snapshot" };
    Some((problem.to_owned(), "`quorate snapshot save` writes a snapshot".to_owned()))
}

/// An open snapshot. Shows its progress until it is dropped.
pub(crate) struct SnapshotFile {
    pub(crate) header: SnapshotHeader,
    pub(crate) bytes: u64,
    /// The records before the sessions, such as the time and the active module.
    pub(crate) metadata: InMemoryState,
    pub(crate) progress: Progress,
    name: String,
    records: Cursor,
    /// Set if the snapshot was saved during a migration. The data from before lies later in the file.
    undo_values: Option<Cursor>,
}

impl SnapshotFile {
    /// Opens a file, or standard input if `path` is `-`.
    pub(crate) fn open(path: &Path, options: &GlobalArgs) -> Result<Self> {
        let name = input::name(path);
        let file = seekable(path);
        let file = file.map_err(|error| CliError::input(format!("cannot read {name}: {error}")))?;
        Self::new(&file, name, options)
    }

    pub(crate) fn new(file: &File, name: String, options: &GlobalArgs) -> Result<Self> {
        let failed = |error| unreadable(&name, error);
        let bytes = file.metadata().map_err(|error| failed(error.into()))?.len();
        if let Some((problem, hint)) = problem(file, bytes).map_err(|error| failed(error.into()))? {
            return Err(refusal(&name, &problem).hint(hint));
        }
        let (mut records, header) = Cursor::open(file).map_err(failed)?;
        let mut metadata = InMemoryState::default();
        let sessions = keys::profiles().0;
        while let Some((key, value)) = records.current.take_if(|(key, _)| *key < sessions) {
            metadata.0.insert(key, value.into());
            records.advance().map_err(failed)?;
        }
        let migration = query::migration(&metadata);
        let undo_values = match migration.map_err(|fault| refusal(&name, &fault.message))? {
            Some(it) if it.hides_changes() => Some(Cursor::open(file).map_err(failed)?.0),
            _ => None,
        };
        let progress = Progress::new(options);
        progress.begin(header.keys, "reading the snapshot");
        Ok(Self { header, bytes, metadata, progress, name, records, undo_values })
    }

    /// Reads and checks the rest of the file.
    pub(crate) fn check_rest(&mut self) -> Result<()> {
        self.seek(None)
    }

    pub(crate) fn refusal(&self, problem: &str) -> CliError {
        refusal(&self.name, problem)
    }

    /// Moves to the first record that is not before `key`, or to the end.
    fn seek(&mut self, key: Option<&[u8]>) -> Result<()> {
        let failed = |error| unreadable(&self.name, error);
        while self.records.is_before(key) {
            self.records.advance().map_err(failed)?;
            self.progress.set_position(self.records.read);
        }
        if let (Some(undo_values), Some(key)) = (&mut self.undo_values, key) {
            let key = keys::undo(key);
            while undo_values.is_before(Some(&key)) {
                undo_values.advance().map_err(failed)?;
            }
        }
        Ok(())
    }
}

/// Shows the data that queries saw. During a migration, an undo value replaces the value of its key.
impl ModuleData for SnapshotFile {
    type Error = CliError;

    fn scan(&mut self, start: &[u8], visit: &mut dyn FnMut(&[u8], &[u8]) -> Visit) -> Result<()> {
        let undo_prefix = keys::undos().0;
        let mut next = [&[MODULE_DATA], start].concat();
        loop {
            self.seek(Some(&next))?;
            let new = self.records.under(&[MODULE_DATA]);
            let old = self.undo_values.as_ref().and_then(|cursor| cursor.under(&undo_prefix));
            let old = old.filter(|old| new.is_none_or(|new| old.0 <= new.0));
            let (key, answer) = match (old, new) {
                (Some((key, undo)), _) => match UndoValue::from_bytes(undo) {
                    Ok(UndoValue(value)) => (key, value.map(|value| visit(key, &value))),
                    Err(error) => return Err(self.refusal(&error.to_string())),
                },
                (None, Some((key, value))) => (key, Some(visit(key, value))),
                (None, None) => return Ok(()),
            };
            if answer == Some(Visit::Stop) {
                return Ok(());
            }
            next = [&[MODULE_DATA], key, &[0]].concat();
        }
    }
}

/// A position in the records of a file.
struct Cursor {
    decoder: SnapshotDecoder<SeekableSource<File>>,
    /// The key and the value. `None` after the last record.
    current: Option<(Vec<u8>, Vec<u8>)>,
    read: u64,
}

impl Cursor {
    fn open(file: &File) -> Result<(Self, SnapshotHeader), SnapshotDecodeError> {
        let (decoder, header) = SnapshotDecoder::open(SeekableSource(file.try_clone()?))?;
        let mut cursor = Self { decoder, current: None, read: 0 };
        cursor.advance()?;
        Ok((cursor, header))
    }

    fn advance(&mut self) -> Result<(), SnapshotDecodeError> {
        self.current = self.decoder.next_record()?.map(|it| (it.key.to_vec(), it.value));
        self.read += u64::from(self.current.is_some());
        Ok(())
    }

    /// `None` stands for the end of the file.
    fn is_before(&self, key: Option<&[u8]>) -> bool {
        self.current.as_ref().is_some_and(|(current, _)| key.is_none_or(|key| &current[..] < key))
    }

    /// Returns the rest of the key and the value, if the key has this prefix.
    fn under(&self, prefix: &[u8]) -> Option<(&[u8], &[u8])> {
        let (key, value) = self.current.as_ref()?;
        Some((key.strip_prefix(prefix)?, value))
    }
}

/// Opens a regular file, or copies a pipe to a temporary one.
fn seekable(path: &Path) -> io::Result<File> {
    if path == Path::new("-") {
        if io::stdin().is_terminal() {
            return Err(io::Error::other("it is a terminal"));
        }
    } else if path.is_file() {
        return File::open(path);
    }
    let mut stream = input::open(path)?;
    let mut copy = tempfile::tempfile()?;
    let mut first = Vec::new();
    io::copy(&mut io::Read::take(&mut stream, CHUNK_BYTES_MAX as u64), &mut first)?;
    io::copy(&mut &first[..], &mut copy)?;
    // A stream of something else may have no end.
    if first_chunk_problem(&first).is_none() {
        io::copy(&mut stream, &mut copy)?;
    }
    Ok(copy)
}

/// Checks the first and the last chunk, so that most bad files are refused at once.
fn problem(file: &File, bytes: u64) -> io::Result<Option<(String, String)>> {
    let mut source = SeekableSource(file);
    let first = source.chunk(0)?.unwrap_or_default();
    let last = bytes.saturating_sub(1) / CHUNK_BYTES_MAX as u64;
    let is_cut = checked_payload(last, &source.chunk(last)?.unwrap_or_default()).is_none();
    let cut_off = || is_cut.then(|| (CUT_OFF.to_owned(), COPY_HINT.to_owned()));
    Ok(first_chunk_problem(&first).or_else(cut_off))
}

fn unreadable(name: &str, error: SnapshotDecodeError) -> CliError {
    match error {
        SnapshotDecodeError::Io(error) => CliError::host(format!("cannot read {name}: {error}")),
        SnapshotDecodeError::Malformed(why) => {
            refusal(name, &format!("it is damaged or incomplete: {why}")).hint(COPY_HINT)
        }
        SnapshotDecodeError::Format(format) => {
            refusal(name, &format!("it has the format {format} of a later release"))
                .hint("use the `quorate` of that release")
        }
    }
}

fn refusal(name: &str, problem: &str) -> CliError {
    CliError::new(Exit::REFUSED, Slug::SnapshotUnreadable, format!("cannot use {name}: {problem}"))
}

#[cfg(test)]
mod snapshot_file_test;
