//! The result of a command, and the report of its error.

use std::io::Write as _;

pub(crate) use quorate_operator::{CliError, ErrorKind, Exit, Slug};

use crate::options::{Format, GlobalArgs};
use crate::terminal::journal::LogStream;
use crate::terminal::log_queue;

/// Result of a command, or of a part of one. By default, it has the exit code.
pub(crate) type Result<T = Exit, E = CliError> = std::result::Result<T, E>;

/// Writes an error to standard error, before anything that the caller prints next.
pub(crate) fn report(error: &CliError, options: &GlobalArgs) {
    // An error has no message if it only ends the command, as after standard output was closed.
    if error.is_silent() {
        return;
    }
    let text = match options.output {
        Format::Text => error.text(options.is_colored()),
        Format::Json => error.json() + "\n",
    };
    // If this fails, only the exit code reports the error.
    let _ = LogStream::detect().writer(tracing::Level::ERROR).write_all(text.as_bytes());
    log_queue::flush();
}
