//! `raft.redb`: its tables, and how they are created, checked, written and read.
//!
//! The table `frames` has the entries. A [`frame`](super::frame) is a run of consecutive entries, under
//! the index of the first one. The table `meta` has the `format` of the file, the `identity` of its node, Raft's
//! `vote`, and two log positions: `purged`, the last entry removed from the start of the log, and `committed`. Each of
//! these values is followed by a checksum of 8 bytes. Numbers are big-endian.
//!
//! The frame with the newest entries stays in `meta`, under the name `newest`, until it fills a page. Only then
//! does it move to `frames`. This makes small commits faster: `meta` is a single page that each commit writes
//! anyway, while a change of `frames` writes a page on each level of its B-tree.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use quorate_core::codec::{DecodeError, RecordReader, RecordWriter};
use redb::{
    ReadTransaction, ReadableDatabase, ReadableTable, ReadableTableMetadata, Table,
    TableDefinition, TableError, WriteTransaction,
};

use super::entry::{LogEntry, Vote};
use super::error::Error;
use super::frame::{Frame, FrameBuilder};
use super::{ExpectedIdentity, FILE};
use crate::disk::Disk;
use crate::redb_file::{self, Guarded, catch_panic, checksum};
use crate::{Identity, LogPosition};

pub(super) const FRAMES: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("frames");
pub(super) const META: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("meta");

/// Format 1 differs only in that it has no `newest`. Opening a file does not convert it, but the first commit does. So
/// if a node of this release refuses to start, the older release that wrote the file can still use it.
pub(super) const FORMAT: u32 = 2;
/// Largest frame in `meta`. It shares a page of 4 KiB with the other fields.
const NEWEST_FRAME_BYTES_MAX: usize = 3400;
/// The name of the file while it is being created.
const NEW_FILE: &str = "raft.redb.new";
/// The cluster id of a node that belongs to no cluster yet.
const NO_CLUSTER: [u8; 16] = [0; 16];
/// Page cache while only the identity is read.
const IDENTITY_CACHE_BYTES: usize = 1 << 20;

pub(super) type Database = Guarded<redb::Database>;

/// Calls redb. A panic means that the file is damaged.
pub(super) fn guarded<T>(work: impl FnOnce() -> Result<T, Error>) -> Result<T, Error> {
    catch_panic(work).unwrap_or_else(|panic| Err(Error::damaged(panic.message)))
}

/// A change of the file. One transaction may have several, and applies them in order.
#[derive(Debug)]
pub(super) enum LogWrite {
    Append(Vec<LogEntry>),
    /// Removes the entries from this index on.
    Truncate {
        from: u64,
    },
    /// Removes the entries up to this position.
    Purge(LogPosition),
    Vote(Vote),
    /// Sets the cluster id in the identity.
    Cluster([u8; 16]),
}

/// Content of the file when it is opened.
#[derive(Debug)]
pub(super) struct RecoveredLog {
    pub(super) identity: Identity,
    pub(super) vote: Option<Vote>,
    pub(super) purged: Option<LogPosition>,
    pub(super) committed: Option<LogPosition>,
    /// Index of the first entry; equal to `end` if the log is empty.
    pub(super) first: u64,
    /// Index after the last entry.
    pub(super) end: u64,
    /// The last entry, or the last purged entry if the log is empty.
    pub(super) last: Option<LogPosition>,
    /// Size of the keys and values in the table `frames`.
    pub(super) frame_bytes: u64,
}

/// Opens the file, or creates it, and checks all of it.
pub(super) fn open(
    disk: &dyn Disk,
    expected: &ExpectedIdentity,
    cache_bytes: usize,
) -> Result<(Database, RecoveredLog), Error> {
    let open_error = |source| Error::Open { source };
    if !disk.exists(FILE).map_err(open_error)? {
        let identity = expected.for_new_file();
        let identity = identity.ok_or_else(|| open_error(io::ErrorKind::NotFound.into()))?;
        // Rename the new file only when it is complete. So an empty `raft.redb` is always damage.
        disk.remove(NEW_FILE).map_err(open_error)?;
        let database = open_database(disk, NEW_FILE, cache_bytes)?;
        guarded(|| write_header(&database, &identity))?;
        drop(database);
        disk.rename(NEW_FILE, FILE).map_err(open_error)?;
    }
    let database = open_database(disk, FILE, cache_bytes)?;
    let recovered = guarded(|| recover(&database, expected))?;
    Ok((database, recovered))
}

/// Reads the identity, or returns `None` if there is no file.
pub(super) fn identity(disk: &dyn Disk) -> Result<Option<Identity>, Error> {
    if !disk.exists(FILE).map_err(|source| Error::Open { source })? {
        return Ok(None);
    }
    let database = open_database(disk, FILE, IDENTITY_CACHE_BYTES)?;
    guarded(|| get_identity(&database.begin_read()?.open_table(META)?)).map(Some)
}

fn open_database(disk: &dyn Disk, name: &str, cache_bytes: usize) -> Result<Database, Error> {
    let backend = disk.open_database(name).map_err(|source| Error::Open { source })?;
    let check_integrity = true;
    guarded(|| Ok(redb_file::open(name, backend, cache_bytes, check_integrity)?))
}

/// Writes the format and the identity, and creates the tables.
fn write_header(database: &redb::Database, identity: &Identity) -> Result<(), Error> {
    let transaction = database.begin_write()?;
    transaction.open_table(FRAMES)?;
    let mut meta = transaction.open_table(META)?;
    put_format(&mut meta)?;
    put_identity(&mut meta, identity)?;
    drop(meta);
    transaction.commit()?;
    Ok(())
}

fn recover(database: &redb::Database, expected: &ExpectedIdentity) -> Result<RecoveredLog, Error> {
    let transaction = database.begin_read()?;
    let meta = match transaction.open_table(META) {
        Err(TableError::TableDoesNotExist(_)) => return Err(Error::damaged("it is empty")),
        other => other?,
    };
    let format = get_meta(&meta, "format", |input| input.u32())?;
    let found = format.ok_or_else(|| Error::damaged("its format is missing"))?;
    if !(1..=FORMAT).contains(&found) {
        return Err(Error::Format { found, known: FORMAT });
    }
    let identity = get_identity(&meta)?;
    expected.check(&identity)?;
    let vote = get_meta(&meta, "vote", Vote::decode)?;
    let purged = get_meta(&meta, "purged", LogPosition::decode)?;
    let committed = get_meta(&meta, "committed", LogPosition::decode)?;
    let LogExtent { begin, end, last } = check_frames(&transaction, purged)?;
    let last = last.or(purged);
    let frame_bytes = transaction.open_table(FRAMES)?.stats()?.stored_bytes();
    Ok(RecoveredLog { identity, vote, purged, committed, first: begin, end, last, frame_bytes })
}

/// The log has the entries `begin..end`.
struct LogExtent {
    begin: u64,
    end: u64,
    /// `None` if the log is empty.
    last: Option<LogPosition>,
}

/// Checks all frames, and that no entry is missing.
fn check_frames(
    transaction: &ReadTransaction,
    purged: Option<LogPosition>,
) -> Result<LogExtent, Error> {
    let after_purged = purged.map(|purged| purged.index + 1);
    let Some(StoredFrames { first, last_frame }) =
        consecutive_frames(transaction, after_purged.unwrap_or(0))?
    else {
        // There are no frames, so the log is empty.
        let begin = after_purged.unwrap_or(0);
        return Ok(LogExtent { begin, end: begin, last: None });
    };
    // The frames have the entries `first..end`, and the log is `begin..end`. For example, if one frame has the entries
    // 10 to 19, and those up to 14 are purged, then `first` is 10, `begin` is 15, and `end` is 20.
    let begin = after_purged.unwrap_or(first);
    let end = last_frame.end();
    if begin < first || begin > end {
        let what = format!("entries {begin} to {first} are missing");
        return Err(Error::damaged(what));
    }
    let is_all_purged = begin == end;
    let last = if is_all_purged { None } else { Some(last_frame.entry(end - 1)?.position) };
    Ok(LogExtent { begin, end, last })
}

/// One or more frames without a gap between them.
struct StoredFrames {
    /// The index at which the first frame starts. That frame may still have purged entries.
    first: u64,
    last_frame: Frame,
}

/// Reads the frames with the entries from `start` on, and checks that each one starts where the previous one ends.
fn consecutive_frames(
    transaction: &ReadTransaction,
    start: u64,
) -> Result<Option<StoredFrames>, Error> {
    let mut frames = frames_in(transaction, start..u64::MAX)?;
    let Some(first_frame) = frames.next().transpose()? else { return Ok(None) };
    let first = first_frame.first();
    let mut last_frame = first_frame;
    for frame in frames {
        let frame = frame?;
        if frame.first() != last_frame.end() {
            let what = format!("frame {} does not follow the one before it", frame.first());
            return Err(Error::damaged(what));
        }
        last_frame = frame;
    }
    Ok(Some(StoredFrames { first, last_frame }))
}

/// The sizes of the changes in one transaction.
#[derive(Default)]
pub(super) struct WrittenBytes {
    /// The new entries.
    pub(super) appended: u64,
    /// The keys and values that the table `frames` has gained.
    pub(super) frames_added: u64,
    pub(super) frames_removed: u64,
}

/// Returns the size of a frame with its key.
fn stored_bytes(frame: &[u8]) -> u64 {
    (size_of::<u64>() + frame.len()) as u64
}

/// Writes one durable transaction.
pub(super) fn commit<'a>(
    database: &Database,
    writes: impl Iterator<Item = &'a LogWrite>,
    committed: Option<LogPosition>,
) -> Result<WrittenBytes, Error> {
    guarded(|| write_transaction(database, writes, committed))
}

fn write_transaction<'a>(
    database: &redb::Database,
    writes: impl Iterator<Item = &'a LogWrite>,
    committed: Option<LogPosition>,
) -> Result<WrittenBytes, Error> {
    let mut transaction = database.begin_write()?;
    let mut has_new_vote = false;
    let mut has_purge = false;
    let mut tables = Tables::open(&transaction)?;
    for write in writes {
        has_new_vote |= tables.is_new_vote(write)?;
        has_purge |= matches!(write, LogWrite::Purge(_));
        tables.write(write)?;
    }
    let bytes = tables.finish(committed)?;
    // This unused read transaction saves a sixth of the time of a commit. Without it, redb frees the replaced pages in
    // a second transaction. With it, redb leaves them to the next commit. A purge must free its pages at once, though.
    let _reader = if has_purge { None } else { Some(database.begin_read()?) };
    // After a crash, redb drops the last commit if that was made in one phase and is damaged. A
    // new vote must not be lost this way, or the node could vote twice in one term.
    transaction.set_two_phase_commit(has_new_vote);
    transaction.commit()?;
    Ok(bytes)
}

/// The tables during a write transaction.
struct Tables<'t> {
    transaction: &'t WriteTransaction,
    meta: Table<'t, &'static str, &'static [u8]>,
    /// The entries after those in `frames`. `open` loads them from `meta`, and `finish` stores them again.
    newest: FrameBuilder,
    bytes: WrittenBytes,
}

impl<'t> Tables<'t> {
    fn open(transaction: &'t WriteTransaction) -> Result<Self, Error> {
        let meta = transaction.open_table(META)?;
        let mut newest = FrameBuilder::default();
        if let Some(frame) = newest_frame(&meta)? {
            // Copy all entries of the frame, up to its end.
            newest.push_from(&frame, frame.end())?;
        }
        Ok(Self { transaction, meta, newest, bytes: WrittenBytes::default() })
    }

    /// Opens `frames`, which most small commits do not need. redb allows only one open handle of a table at a time.
    fn frames(&self) -> Result<Table<'t, u64, &'static [u8]>, Error> {
        Ok(self.transaction.open_table(FRAMES)?)
    }

    /// Returns true for a vote with another term or node than the stored one. openraft saves each vote a second time
    /// when its candidate has won. That vote is not new, so it needs no commit in two phases.
    fn is_new_vote(&self, write: &LogWrite) -> Result<bool, Error> {
        let LogWrite::Vote(vote) = write else { return Ok(false) };
        let stored = get_meta(&self.meta, "vote", Vote::decode)?;
        Ok(stored.is_none_or(|stored| (stored.term, stored.node) != (vote.term, vote.node)))
    }

    fn write(&mut self, write: &LogWrite) -> Result<(), Error> {
        match write {
            LogWrite::Append(entries) => self.append(entries),
            LogWrite::Truncate { from } => self.truncate(*from),
            LogWrite::Purge(last) => self.purge(*last),
            LogWrite::Vote(vote) => put_meta(&mut self.meta, "vote", |out| vote.encode(out)),
            LogWrite::Cluster(cluster) => {
                let identity = Identity { cluster: *cluster, ..get_identity(&self.meta)? };
                put_identity(&mut self.meta, &identity)
            }
        }
    }

    fn append(&mut self, entries: &[LogEntry]) -> Result<(), Error> {
        for entry in entries {
            self.bytes.appended += entry.encoded_bytes() as u64;
            self.newest.push(entry);
            // A frame is full at 1 MiB. `finish` checks the much lower limit for a frame that stays in `meta`.
            if self.newest.is_full() {
                self.move_newest_to_frames()?;
            }
        }
        Ok(())
    }

    /// Writes the entries that are not in `frames`, the format, and the committed position.
    fn finish(mut self, committed: Option<LogPosition>) -> Result<WrittenBytes, Error> {
        if self.newest.bytes() > NEWEST_FRAME_BYTES_MAX {
            self.move_newest_to_frames()?;
        }
        match self.newest.take() {
            Some((first, value)) => put_meta(&mut self.meta, "newest", |out| {
                out.u64(first).raw(value);
            })?,
            None => drop(self.meta.remove("newest")?),
        }
        put_format(&mut self.meta)?;
        if let Some(committed) = committed {
            put_meta(&mut self.meta, "committed", |out| committed.encode(out))?;
        }
        Ok(self.bytes)
    }

    fn move_newest_to_frames(&mut self) -> Result<(), Error> {
        let mut frames = self.frames()?;
        if let Some((first, value)) = self.newest.take() {
            self.bytes.frames_added += stored_bytes(value);
            if let Some(replaced) = frames.insert(first, value)? {
                self.bytes.frames_removed += stored_bytes(replaced.value());
            }
        }
        Ok(())
    }

    /// Removes the frames whose first entry is in `range`.
    fn remove_frames(&mut self, range: Range<u64>) -> Result<(), Error> {
        self.frames()?.retain_in(range, |_, frame| {
            self.bytes.frames_removed += stored_bytes(frame);
            false
        })?;
        Ok(())
    }

    fn truncate(&mut self, from: u64) -> Result<(), Error> {
        self.move_newest_to_frames()?;
        self.remove_frames(from..u64::MAX)?;
        let Some(frame) = last_frame_up_to(&self.frames()?, from)? else { return Ok(()) };
        if frame.end() > from {
            // The cut is inside this frame. Write it again with only the entries before the cut.
            self.newest.push_from(&frame, from)?;
            self.move_newest_to_frames()?;
        }
        Ok(())
    }

    fn purge(&mut self, last: LogPosition) -> Result<(), Error> {
        self.move_newest_to_frames()?;
        let begin = last.index + 1;
        // A frame stays whole as long as any of its entries is needed.
        let first_kept = match last_frame_up_to(&self.frames()?, begin)? {
            Some(frame) if frame.end() > begin => frame.first(),
            _ => begin,
        };
        self.remove_frames(0..first_kept)?;
        put_meta(&mut self.meta, "purged", |out| last.encode(out))
    }
}

/// Returns the frames with the entries of `range`, in order. The first may end before the range. The last is the newest
/// frame from `meta`, if there is one, even if it lies outside the range. The caller must skip such entries.
fn frames_in(
    transaction: &ReadTransaction,
    range: Range<u64>,
) -> Result<impl Iterator<Item = Result<Frame, Error>>, Error> {
    let frames = transaction.open_table(FRAMES)?;
    let first_frame = frames.range(..=range.start)?.next_back().transpose()?;
    let first_key = first_frame.map_or(range.start, |(key, _)| key.value());
    let older = frames.range_owned(first_key..range.end)?.map(|item| {
        let (key, value) = item?;
        Frame::open(key.value(), value.value())
    });
    let newest = newest_frame(&transaction.open_table(META)?).transpose();
    Ok(older.chain(newest))
}

fn newest_frame(
    meta: &impl ReadableTable<&'static str, &'static [u8]>,
) -> Result<Option<Frame>, Error> {
    get_meta(meta, "newest", |input| Ok(Frame::open(input.u64()?, input.rest())))?.transpose()
}

fn last_frame_up_to(
    frames: &impl ReadableTable<u64, &'static [u8]>,
    index: u64,
) -> Result<Option<Frame>, Error> {
    let Some(item) = frames.range(..=index)?.next_back() else { return Ok(None) };
    let (key, value) = item?;
    Frame::open(key.value(), value.value()).map(Some)
}

/// Reads the entries `start..end`. Stops where the log ends or an entry is missing. Also stops before
/// the result would exceed `bytes_max`, but the first entry may have any size.
pub(super) fn read(
    database: &Arc<Database>,
    start: u64,
    end: u64,
    bytes_max: usize,
) -> Result<Vec<LogEntry>, Error> {
    guarded(|| read_entries(database, start, end, bytes_max))
}

fn read_entries(
    database: &redb::Database,
    start: u64,
    end: u64,
    bytes_max: usize,
) -> Result<Vec<LogEntry>, Error> {
    let transaction = database.begin_read()?;
    let mut entries: Vec<LogEntry> = Vec::new();
    let mut bytes = 0;
    for frame in frames_in(&transaction, start..end)? {
        let frame = frame?;
        let next = start + entries.len() as u64;
        // This frame begins after the entry `next`. Either the range is complete, or that entry is missing.
        if frame.first() > next {
            break;
        }
        for index in next..frame.end().min(end) {
            let entry = frame.entry(index)?;
            bytes += entry.encoded_bytes();
            if bytes > bytes_max && !entries.is_empty() {
                return Ok(entries);
            }
            entries.push(entry);
        }
    }
    Ok(entries)
}

fn put_format(meta: &mut Table<'_, &'static str, &'static [u8]>) -> Result<(), Error> {
    put_meta(meta, "format", |out| _ = out.u32(FORMAT))
}

fn put_identity(
    meta: &mut Table<'_, &'static str, &'static [u8]>,
    identity: &Identity,
) -> Result<(), Error> {
    put_meta(meta, "identity", |out| {
        out.raw(&identity.cluster).u64(identity.node).raw(&identity.incarnation);
    })
}

fn get_identity(meta: &impl ReadableTable<&'static str, &'static [u8]>) -> Result<Identity, Error> {
    let identity = get_meta(meta, "identity", |input| {
        Ok(Identity { cluster: input.array()?, node: input.u64()?, incarnation: input.array()? })
    })?;
    identity.ok_or_else(|| Error::damaged("its identity is missing"))
}

pub(super) fn put_meta(
    meta: &mut Table<'_, &'static str, &'static [u8]>,
    key: &'static str,
    encode: impl FnOnce(&mut RecordWriter),
) -> Result<(), Error> {
    let mut out = RecordWriter::new();
    encode(&mut out);
    let mut value = out.finish();
    value.extend_from_slice(&checksum(key.as_bytes(), &value).to_be_bytes());
    meta.insert(key, value.as_slice())?;
    Ok(())
}

fn get_meta<T>(
    meta: &impl ReadableTable<&'static str, &'static [u8]>,
    key: &'static str,
    decode: impl FnOnce(&mut RecordReader<'_>) -> Result<T, DecodeError>,
) -> Result<Option<T>, Error> {
    let Some(stored) = meta.get(key)? else { return Ok(None) };
    let damaged = || Error::damaged(format!("its {key} does not match its checksum"));
    let (value, stored_checksum) = stored.value().split_last_chunk().ok_or_else(damaged)?;
    if u64::from_be_bytes(*stored_checksum) != checksum(key.as_bytes(), value) {
        return Err(damaged());
    }
    let mut input = RecordReader::new(value);
    let decoded = decode(&mut input).and_then(|decoded| input.finish().map(|()| decoded));
    let malformed = |error| Error::damaged(format!("its {key} is malformed: {error}"));
    decoded.map(Some).map_err(malformed)
}

impl ExpectedIdentity {
    /// Returns the identity that a new file gets, or `None` if no file may be created. Its *incarnation* is the random
    /// id of the data directory.
    fn for_new_file(&self) -> Option<Identity> {
        match *self {
            Self::Node { node, new_incarnation } => {
                Some(Identity { cluster: NO_CLUSTER, node, incarnation: new_incarnation })
            }
            Self::Identity(identity) => Some(identity),
            Self::Existing => None,
        }
    }

    /// Compares the identity in the file with this one. `Existing` accepts any identity, `Node` compares
    /// only the node id, and `Identity` also compares the data directory and the cluster.
    fn check(&self, found: &Identity) -> Result<(), Error> {
        // The expected values are those that a new file would get. Only `Existing` has none.
        let Some(expected) = self.for_new_file() else {
            return Ok(());
        };
        if found.node != expected.node {
            return Err(Error::OtherNode { found: found.node, expected: expected.node });
        }
        if matches!(self, Self::Node { .. }) {
            return Ok(());
        }
        if found.incarnation != expected.incarnation {
            return Err(Error::OtherIncarnation {
                found: found.incarnation,
                expected: expected.incarnation,
            });
        }
        let is_other = found.cluster != expected.cluster;
        if is_other && found.cluster != NO_CLUSTER && expected.cluster != NO_CLUSTER {
            return Err(Error::OtherCluster { found: found.cluster, expected: expected.cluster });
        }
        Ok(())
    }
}
