//! Opens `state.redb` when the state store starts, and checks that it belongs to this node.

use std::io;
use std::sync::Arc;

use quorate_core::state::Fault;

use super::database::{Database, FILE, StateFileView};
use super::file_header::{ContentSummary, FORMAT, StateFileHeader};
use super::scrub::ScrubProgress;
use super::{Options, receive, snapshot};
use crate::disk::Disk;
use crate::{Identity, marker_file};

/// The check of the file when it is opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OpenCheck {
    /// Reads the whole file. Finds all damage, but takes as long as the disk needs.
    WholeFile,
    /// Checks values only when they are read. The scrub, a slow background scan, finds other damage later.
    Trusting,
}

#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The disk failed, or another process has the file open (`WouldBlock`).
    #[error("open {FILE}")]
    Io {
        #[source]
        source: io::Error,
    },
    #[error("{FILE} is damaged: {reason}")]
    Damaged { reason: String },
    /// Another release of Quorate wrote the file.
    #[error("{FILE} has format {found}, this binary reads {FORMAT}")]
    Format { found: u32 },
    /// The file belongs to another node, data directory or cluster.
    #[error("{FILE} belongs to {found:?}, not to {expected:?}")]
    Identity { found: Identity, expected: Identity },
    #[error("start the thread that flushes {FILE}")]
    Thread {
        #[source]
        source: io::Error,
    },
}

impl OpenError {
    pub(super) fn damaged(reason: impl Into<String>) -> Self {
        Self::Damaged { reason: reason.into() }
    }
}

/// A file whose existence says that `state.redb` is damaged. Without it, a later process might not notice the damage:
/// if a write changes the damaged page, redb gives that page a new and correct checksum.
const DAMAGED_FILE: &str = "state.damaged";

/// Writes the marker that the file is damaged. Returns when it is durable.
pub(super) fn note_damage(disk: &dyn Disk, damage: &Fault) -> io::Result<()> {
    marker_file::write(disk, DAMAGED_FILE, &damage.message)
}

/// Opens the file, or creates it. The result is the *base*: the view of the file below the memtables.
///
/// The whole file is read only if an earlier process found damage, because a large file would delay each start by
/// minutes.
pub(super) fn open_base(
    disk: &dyn Disk,
    expected: Identity,
    options: &Options,
) -> Result<StateFileView, OpenError> {
    let from_io = |source| OpenError::Io { source };
    let damaged = |fault: Fault| OpenError::damaged(fault.message);
    if !disk.exists(FILE).map_err(from_io)? {
        return create_base(disk, expected, options);
    }
    let marker = marker_file::read(disk, DAMAGED_FILE).map_err(from_io)?;
    let check = if marker.is_some() { OpenCheck::WholeFile } else { OpenCheck::Trusting };
    let database = Database::open(disk, FILE, check, options.cache_bytes)?;
    let base = Arc::new(database).read().map_err(damaged)?;
    if base.header.format != FORMAT {
        let found = base.header.format;
        return Err(OpenError::Format { found });
    }
    check_identity(base.header.identity, expected)?;
    if let Some(message) = marker {
        confirm_sound(&base, &message)?;
        disk.remove(DAMAGED_FILE).map_err(from_io)?;
        tracing::warn!(found = message, "{FILE} was marked as damaged, but all of it can be read");
    }
    Ok(base)
}

/// Creates a file that has only its header.
fn create_base(
    disk: &dyn Disk,
    identity: Identity,
    options: &Options,
) -> Result<StateFileView, OpenError> {
    // Build the file under a temporary name. A crash then cannot leave an empty `state.redb`, so an empty file always
    // means damage.
    let name = receive::new_file_name("fresh");
    let database = Database::open(disk, &name, OpenCheck::Trusting, options.cache_bytes)?;
    let header = StateFileHeader::new(identity);
    let scrub = &mut ScrubProgress::default();
    let written = Arc::new(database).write(ContentSummary::default(), &header, scrub, |_| Ok(()));
    let base = written.map_err(|fault| OpenError::damaged(fault.message))?;
    disk.rename(&name, FILE).map_err(|source| OpenError::Io { source })?;
    Ok(base)
}

/// Fails if the file belongs to a different cluster, node or *incarnation*, which is the random id of a data directory.
fn check_identity(found: Identity, expected: Identity) -> Result<(), OpenError> {
    let has_no_cluster_yet = found.cluster == [0; 16];
    let fits_cluster = has_no_cluster_yet || found.cluster == expected.cluster;
    if !fits_cluster || found.node != expected.node || found.incarnation != expected.incarnation {
        return Err(OpenError::Identity { found, expected });
    }
    Ok(())
}

/// Reads all values again, after an earlier process has reported damage with the message `found`. The fault may have
/// been in the RAM of that process, and not in the file.
fn confirm_sound(base: &StateFileView, found: &str) -> Result<(), OpenError> {
    let read = base.read_all(&mut |_, _| Ok(()));
    read.map_err(|_| {
        OpenError::damaged(format!(
            "{found}; an earlier process found this, and it is still so. Keep the data directory \
             for an investigation"
        ))
    })
}

/// Removes the temporary files of snapshot transfers and dry runs that an earlier process did not complete. A *spool*
/// is the file to which a node writes a snapshot before it sends it.
pub(super) fn remove_leftovers(disk: &dyn Disk) -> io::Result<()> {
    let names = disk.list()?;
    let left = names.iter().filter(|name| receive::is_temporary(name) || snapshot::is_spool(name));
    for name in left {
        disk.remove(name)?;
    }
    if disk.exists(crate::scratch_file::FILE)? {
        disk.remove(crate::scratch_file::FILE)?;
    }
    Ok(())
}
