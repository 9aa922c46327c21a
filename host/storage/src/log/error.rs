use std::io;
use std::sync::Arc;

use super::FILE;
use crate::redb_file::is_damage;

/// An error of the log. The node cannot continue after any of them except [`Error::Request`].
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{FILE} is damaged: {what}")]
    Damaged { what: String },
    /// Another release of Quorate wrote the file.
    #[error("{FILE} has format {found}, this binary reads {known}")]
    Format { found: u32, known: u32 },
    #[error("{FILE} belongs to node {found}, the configured node is {expected}")]
    OtherNode { found: u64, expected: u64 },
    /// The file was probably copied from another data directory.
    #[error(
        "{FILE} belongs to the data directory {}, the rest of this directory to {}",
        hex::encode(found),
        hex::encode(expected)
    )]
    OtherIncarnation { found: [u8; 16], expected: [u8; 16] },
    #[error(
        "{FILE} belongs to cluster {}, expected is {}",
        hex::encode(found),
        hex::encode(expected)
    )]
    OtherCluster { found: [u8; 16], expected: [u8; 16] },
    /// The log no longer has the entries that the state needs next.
    #[error(
        "{FILE} begins at index {first}, but the state needs the entries from {needed} on; \
         is the state restored from an older copy?"
    )]
    Gap { needed: u64, first: u64 },
    /// The call would leave a hole in the log, or lose entries that the state needs. Nothing was
    /// changed.
    #[error("{FILE} refuses {what}")]
    Request { what: String },
    /// redb or the disk failed. The write is never repeated, because parts of it may be durable.
    #[error("{FILE} failed")]
    Database {
        #[source]
        source: Box<redb::Error>,
    },
    #[error("{FILE} cannot be opened")]
    Open {
        #[source]
        source: io::Error,
    },
    #[error("the thread of {FILE} cannot be started")]
    Thread {
        #[source]
        source: io::Error,
    },
    /// The log thread panicked.
    #[error("the thread of {FILE} ended")]
    Ended,
    #[error("{FILE} is closed")]
    Closed,
}

impl Error {
    pub(super) fn damaged(what: impl Into<String>) -> Self {
        Self::Damaged { what: what.into() }
    }

    pub(super) fn request(what: impl Into<String>) -> Self {
        Self::Request { what: what.into() }
    }

    pub(super) fn kind(&self) -> io::ErrorKind {
        match self {
            Self::Damaged { .. } | Self::Format { .. } | Self::Gap { .. } => {
                io::ErrorKind::InvalidData
            }
            Self::Request { .. }
            | Self::OtherNode { .. }
            | Self::OtherIncarnation { .. }
            | Self::OtherCluster { .. } => io::ErrorKind::InvalidInput,
            Self::Database { source } => match &**source {
                redb::Error::Io(error) => error.kind(),
                _ => io::ErrorKind::Other,
            },
            Self::Open { source } | Self::Thread { source } => source.kind(),
            Self::Ended | Self::Closed => io::ErrorKind::Other,
        }
    }
}

impl<E: Into<redb::Error>> From<E> for Error {
    fn from(error: E) -> Self {
        let error = error.into();
        if is_damage(&error) {
            Self::damaged(error.to_string())
        } else {
            Self::Database { source: Box::new(error) }
        }
    }
}

impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        Arc::new(error).into_io()
    }
}

/// Converts the failure of a log for one of several callers.
pub(super) trait IntoIo {
    fn into_io(self) -> io::Error;
}

impl IntoIo for Arc<Error> {
    fn into_io(self) -> io::Error {
        io::Error::new(self.kind(), self)
    }
}
