//! Gives each line on standard error its priority, if systemd's journal reads it.
//!
//! The journal removes a prefix such as `<4>`, and stores it as the priority. Other lines count as `info`.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsFd as _;
use std::os::unix::fs::MetadataExt as _;

use tracing::{Level, Metadata};
use tracing_subscriber::fmt::MakeWriter;

use super::log_queue;

/// Standard error, as the destination of the log.
pub(crate) struct LogStream {
    is_journal: bool,
}

impl LogStream {
    pub(crate) fn detect() -> Self {
        // A process whose output is redirected still inherits the variable, so its value must match.
        let journal = std::env::var("JOURNAL_STREAM");
        Self { is_journal: journal.is_ok_and(|journal| stderr_id().is_ok_and(|id| id == journal)) }
    }

    pub(crate) fn writer(&self, level: Level) -> PriorityWriter {
        let prefix = match level {
            _ if !self.is_journal => "",
            Level::ERROR => "<3>",
            Level::WARN => "<4>",
            Level::INFO => "<6>",
            _ => "<7>",
        };
        PriorityWriter { prefix }
    }
}

/// Returns the device and the inode of standard error, in the format of `JOURNAL_STREAM`.
fn stderr_id() -> io::Result<String> {
    let metadata = File::from(io::stderr().as_fd().try_clone_to_owned()?).metadata()?;
    Ok(format!("{}:{}", metadata.dev(), metadata.ino()))
}

impl MakeWriter<'_> for LogStream {
    type Writer = PriorityWriter;

    fn make_writer(&self) -> PriorityWriter {
        self.writer(Level::INFO)
    }

    fn make_writer_for(&self, metadata: &Metadata<'_>) -> PriorityWriter {
        self.writer(*metadata.level())
    }
}

/// Writes to standard error. Each write must consist of whole lines.
pub(crate) struct PriorityWriter {
    prefix: &'static str,
}

impl Write for PriorityWriter {
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        let lines = text.split_inclusive(|byte| *byte == b'\n');
        log_queue::write(
            lines.flat_map(|line| [self.prefix.as_bytes(), line]).collect::<Vec<_>>().concat(),
        )?;
        Ok(text.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
