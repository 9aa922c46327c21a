//! The place to which a snapshot is written.

use std::fs::{self, File, Metadata};
use std::io::{self, IsTerminal as _, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use quorate_core::snapshot::{SeekableSource, SnapshotDecodeError, SnapshotDecoder};
use tempfile::{NamedTempFile, TempPath};
use tokio::task::spawn_blocking;

use crate::client::any_node::NodeError;
use crate::error::{CliError, Result};
use crate::options::GlobalArgs;
use crate::terminal::confirm::confirm;

pub(crate) struct Target {
    /// For a regular file: its path after all links.
    path: PathBuf,
    /// Standard output, a pipe or a device.
    stream: Option<Arc<File>>,
}

impl Target {
    /// Asks before a file is replaced. Waits for the reader of a named pipe.
    pub(crate) fn open(path: &Path, options: &GlobalArgs) -> Result<Self> {
        let failed = |error| write_error(path, &error);
        let refuse = |what| Err(CliError::input(format!("{} is {what}", path.display())));
        let stdout = File::from(io::stdout().as_fd().try_clone_to_owned().map_err(failed)?);
        let is_stdout = |found: &Metadata| {
            stdout.metadata().is_ok_and(|own| (own.dev(), own.ino()) == (found.dev(), found.ino()))
        };
        let stream = match fs::metadata(path) {
            _ if path == Path::new("-") => Some(stdout),
            Ok(found) if is_stdout(&found) => Some(stdout),
            Ok(found) if found.is_dir() => return refuse("a directory"),
            Ok(found) if found.is_file() => {
                confirm(&format!("this replaces {}", path.display()), options)?;
                None
            }
            Ok(found) if found.file_type().is_fifo() || found.file_type().is_char_device() => {
                Some(File::options().write(true).open(path).map_err(failed)?)
            }
            Ok(_) => return refuse("a disk or a socket"),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(failed(error)),
        };
        if stream.as_ref().is_some_and(File::is_terminal) {
            return refuse("a terminal, and a snapshot is binary data");
        }
        let mut path = path.to_owned();
        // The target of a link may not exist yet. A cycle of links has failed above.
        while stream.is_none()
            && let Ok(next) = fs::read_link(&path)
        {
            path = directory(&path).join(next);
        }
        Ok(Self { path, stream: stream.map(Arc::new) })
    }

    /// Creates a file without a name in `directory`. Also returns the file, for reading.
    pub(super) fn temporary(directory: &Path) -> Result<(Self, File)> {
        let failed = |error| write_error(directory, &error);
        let file = tempfile::tempfile_in(directory).map_err(failed)?;
        let stream = Some(Arc::new(file.try_clone().map_err(failed)?));
        Ok((Self { path: directory.to_owned(), stream }, file))
    }

    pub(crate) fn is_stream(&self) -> bool {
        self.stream.is_some()
    }

    /// Begins an attempt. A regular file is replaced only when the snapshot is complete.
    pub(crate) fn writer(&self) -> Result<Writer<'_>, NodeError> {
        let (file, temporary) = match &self.stream {
            Some(stream) => (Arc::clone(stream), None),
            None => {
                let created = NamedTempFile::new_in(directory(&self.path));
                let (file, path) = created.map_err(|error| self.failed(&error))?.into_parts();
                (Arc::new(file), Some(path))
            }
        };
        Ok(Writer { target: self, file, temporary, bytes: 0 })
    }

    fn failed(&self, error: &io::Error) -> NodeError {
        NodeError::Final(write_error(&self.path, error))
    }
}

/// Writes on other threads, so that a full pipe or a slow disk does not delay signals.
pub(crate) struct Writer<'a> {
    target: &'a Target,
    file: Arc<File>,
    temporary: Option<TempPath>,
    bytes: u64,
}

impl Writer<'_> {
    pub(crate) async fn write(&mut self, chunk: Bytes) -> Result<(), NodeError> {
        self.bytes += chunk.len() as u64;
        let file = Arc::clone(&self.file);
        let written = spawn_blocking(move || (&*file).write_all(&chunk)).await;
        written
            .unwrap_or_else(|error| Err(error.into()))
            .map_err(|error| self.target.failed(&error))
    }

    /// Makes an error final if a stream has a part of this snapshot, which no other node can continue.
    pub(super) fn abandon(&self, error: NodeError) -> NodeError {
        let why = match error {
            _ if !self.target.is_stream() || self.bytes == 0 => return error,
            NodeError::Final(_) => return error,
            NodeError::TryNext(why) => why,
            NodeError::Refused(error) => error.message,
        };
        NodeError::Final(CliError::host(format!("the written snapshot is incomplete: {why}")))
    }

    /// Checks a regular file, and gives it its name. Returns the number of its keys, and the length.
    pub(crate) async fn finish(self) -> Result<(Option<u64>, u64), NodeError> {
        let Self { target, file, temporary, bytes } = self;
        let Some(temporary) = temporary else {
            return Ok((None, bytes));
        };
        let path = temporary.to_path_buf();
        let checked = spawn_blocking(move || -> Result<_, SnapshotDecodeError> {
            file.sync_all()?;
            let (mut reader, header) = SnapshotDecoder::open(SeekableSource(File::open(path)?))?;
            while reader.next_record()?.is_some() {}
            Ok(header.keys)
        });
        let checked = checked.await.map_err(|error| target.failed(&error.into()))?;
        let keys = checked.map_err(|error| match error {
            SnapshotDecodeError::Io(error) => target.failed(&error),
            other => NodeError::TryNext(other.to_string()),
        })?;
        temporary.persist(&target.path).map_err(|failed| target.failed(&failed.error))?;
        // Makes the new name durable.
        let synced = File::open(directory(&target.path)).and_then(|directory| directory.sync_all());
        synced.map_err(|error| target.failed(&error))?;
        Ok((Some(keys), bytes))
    }
}

fn directory(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or_else(|| Path::new("."))
}

fn write_error(path: &Path, error: &io::Error) -> CliError {
    CliError::host(format!("cannot write {}: {error}", path.display()))
}
