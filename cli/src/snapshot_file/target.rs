//! The destination to which `quorate snapshot save` and `quorate backup extract` write a snapshot.
//!
//! A regular file is written under a temporary name, checked, and then renamed, so an old file survives any failure.
//! A *stream* (standard output, a pipe or a device) gets the bytes directly, and cannot be checked.

use std::fs::{self, File, Metadata};
use std::io::{self, IsTerminal as _, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use quorate_core::snapshot::{SeekableSource, SnapshotDecodeError, SnapshotDecoder};
use quorate_operator::Cluster;
use quorate_operator::snapshot::{FinishError, SnapshotWriter, WrittenSnapshot};
use serde::Serialize;
use tempfile::{NamedTempFile, TempPath};
use tokio::task::spawn_blocking;

use crate::error::{CliError, Exit, Result};
use crate::options::{Format, GlobalArgs};
use crate::terminal::confirm::confirm;
use crate::terminal::output::print_result;
use crate::terminal::progress::ProgressBar;

pub(crate) struct Target {
    /// For a regular file, the path after all symbolic links. For a stream, only its name in errors.
    path: PathBuf,
    /// `None` for a regular file.
    stream: Option<Arc<File>>,
}

impl Target {
    /// Opens `path`, where `-` is standard output. Asks before a file is replaced. Waits for the reader of a named pipe.
    pub(crate) fn open(path: &Path, options: &GlobalArgs) -> Result<Self> {
        let failed = |error| write_error(path, &error);
        let stdout = File::from(io::stdout().as_fd().try_clone_to_owned().map_err(failed)?);
        if path == Path::new("-") {
            return Self::stream(path, stdout);
        }
        match fs::metadata(path) {
            // A path such as /dev/stdout.
            Ok(found) if is_same_file(&stdout, &found) => Self::stream(path, stdout),
            Ok(found) if found.is_dir() => Err(unsuitable(path, "a directory")),
            Ok(found) if found.is_file() => {
                confirm(&format!("this replaces {}", path.display()), options)?;
                Ok(Self::regular_file(path))
            }
            Ok(found) if found.file_type().is_fifo() || found.file_type().is_char_device() => {
                Self::stream(path, File::options().write(true).open(path).map_err(failed)?)
            }
            Ok(_) => Err(unsuitable(path, "a disk or a socket")),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Self::regular_file(path)),
            Err(error) => Err(failed(error)),
        }
    }

    fn stream(path: &Path, file: File) -> Result<Self> {
        if file.is_terminal() {
            return Err(unsuitable(path, "a terminal, and a snapshot is binary data"));
        }
        Ok(Self { path: path.to_owned(), stream: Some(Arc::new(file)) })
    }

    fn regular_file(path: &Path) -> Self {
        // `canonicalize` would fail if the file does not exist yet, so follow symbolic links one by one. This ends,
        // because `fs::metadata` in `open` fails for a cycle of links.
        let mut path = path.to_owned();
        while let Ok(next) = fs::read_link(&path) {
            path = directory_of(&path).join(next);
        }
        Self { path, stream: None }
    }

    /// Begins an attempt to write a snapshot. If the download from one node fails, the next node gets a new attempt.
    pub(crate) fn writer(&self) -> Result<Writer<'_>> {
        if let Some(stream) = &self.stream {
            return Ok(Writer {
                target: self,
                file: Arc::clone(stream),
                temporary: None,
                bytes: 0,
            });
        }
        let created = NamedTempFile::new_in(directory_of(&self.path));
        let (file, path) = created.map_err(|error| self.failed(&error))?.into_parts();
        Ok(Writer { target: self, file: Arc::new(file), temporary: Some(path), bytes: 0 })
    }

    /// Prints the result of the command. If the target is a stream, the result goes to standard error, because standard
    /// output may carry the snapshot.
    pub(crate) fn print_result<T: Serialize>(
        &self,
        value: &T,
        text: impl FnOnce(&T) -> String,
        options: &GlobalArgs,
    ) -> Result {
        if self.stream.is_none() {
            return print_result(value, text, options);
        }
        match options.output {
            Format::Text => eprintln!("{}", text(value)),
            Format::Json => eprintln!("{}", serde_json::json!(value)),
        }
        Ok(Exit::OK)
    }

    /// Gives a temporary file the name of the target, and makes that name durable.
    fn replace_with(&self, temporary: TempPath) -> io::Result<()> {
        temporary.persist(&self.path).map_err(|failed| failed.error)?;
        File::open(directory_of(&self.path))?.sync_all()
    }

    fn failed(&self, error: &io::Error) -> CliError {
        write_error(&self.path, error)
    }
}

/// Downloads a snapshot of the cluster to a file without a name, which vanishes however the process ends. With `stale`,
/// the snapshot need not be confirmed as current by a majority.
pub(crate) async fn download_to_temporary_file(
    cluster: &Cluster,
    stale: bool,
    options: &GlobalArgs,
) -> Result<File> {
    let directory = std::env::temp_dir();
    let failed = |error| write_error(&directory, &error);
    let file = tempfile::tempfile_in(&directory).map_err(failed)?;
    // The file has no name, so it cannot be renamed, and is written like a stream. Errors name its directory.
    let target = Target::stream(&directory, file.try_clone().map_err(failed)?)?;
    let progress = ProgressBar::new(options);
    cluster.save_snapshot(stale, || target.writer(), &progress).await?;
    Ok(file)
}

/// One attempt to write a snapshot to a [`Target`]. It writes on other threads, so that a full pipe or a slow disk does
/// not keep the command from reacting to Ctrl-C.
pub(crate) struct Writer<'a> {
    target: &'a Target,
    file: Arc<File>,
    /// Deletes the temporary file when it is dropped. `None` for a stream.
    temporary: Option<TempPath>,
    /// The number of bytes that were passed to `write`.
    bytes: u64,
}

impl SnapshotWriter for Writer<'_> {
    async fn write(&mut self, chunk: Bytes) -> Result<()> {
        self.bytes += chunk.len() as u64;
        let file = Arc::clone(&self.file);
        let joined = spawn_blocking(move || (&*file).write_all(&chunk)).await;
        let written = joined.unwrap_or_else(|error| Err(error.into()));
        written.map_err(|error| self.target.failed(&error))
    }

    /// Bytes that went to a stream cannot be taken back.
    fn can_start_over(&self) -> bool {
        self.temporary.is_some() || self.bytes == 0
    }

    /// Checks a regular file, and gives it its name.
    async fn finish(self) -> Result<WrittenSnapshot, FinishError> {
        let Self { target, file, temporary, bytes } = self;
        let Some(temporary) = temporary else {
            return Ok(WrittenSnapshot { keys: None, bytes });
        };
        let failed = |error: io::Error| FinishError::Destination(target.failed(&error));
        let path = temporary.to_path_buf();
        let joined = spawn_blocking(move || sync_and_check(&file, &path)).await;
        let keys = match joined.map_err(|error| failed(error.into()))? {
            Ok(keys) => keys,
            Err(SnapshotDecodeError::Io(error)) => return Err(failed(error)),
            Err(error) => return Err(FinishError::Invalid(error.to_string())),
        };
        target.replace_with(temporary).map_err(failed)?;
        Ok(WrittenSnapshot { keys: Some(keys), bytes })
    }
}

/// Syncs `file`, and reads all of it back from `path`. Returns the number of keys in the snapshot.
fn sync_and_check(file: &File, path: &Path) -> Result<u64, SnapshotDecodeError> {
    file.sync_all()?;
    let (mut decoder, header) = SnapshotDecoder::open(SeekableSource(File::open(path)?))?;
    while decoder.next_record()?.is_some() {}
    Ok(header.keys)
}

fn is_same_file(file: &File, other: &Metadata) -> bool {
    file.metadata().is_ok_and(|own| own.dev() == other.dev() && own.ino() == other.ino())
}

fn directory_of(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    }
}

/// `kind` completes the sentence "PATH is ...".
fn unsuitable(path: &Path, kind: &str) -> CliError {
    CliError::input(format!("{} is {kind}", path.display()))
}

fn write_error(path: &Path, error: &io::Error) -> CliError {
    CliError::host(format!("cannot write {}: {error}", path.display()))
}
