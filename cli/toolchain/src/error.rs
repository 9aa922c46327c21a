//! Errors of this crate.

use std::io;
use std::process::ExitStatus;
use std::time::Duration;

use crate::TARGET;

/// Reason why there is no compiler for modules, or why a program failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A program is not installed, or could not be started.
    #[error("cannot start {command}: {source}")]
    NotStarted {
        /// Program and arguments.
        command: String,
        /// Error from the operating system.
        source: io::Error,
    },
    /// A program ended with an error.
    #[error("{command} failed: {status}{}", on_a_new_line(.stderr))]
    Failed {
        /// Program and arguments.
        command: String,
        /// Exit code or signal.
        status: ExitStatus,
        /// Standard error of the program. Empty if the user has seen it already.
        stderr: String,
    },
    /// A program took too long, and was killed.
    #[error("{command} did not end within {} s", .timeout.as_secs())]
    Timeout {
        /// Program and arguments.
        command: String,
        /// Time after which it was killed.
        timeout: Duration,
    },
    /// The output of a program has an unexpected format.
    #[error("{command} printed something unexpected: {output:?}")]
    UnexpectedOutput {
        /// Program and arguments.
        command: String,
        /// First 200 characters of the output.
        output: String,
    },
    /// There is no cache directory for downloads.
    #[error("there is no cache directory: neither XDG_CACHE_HOME nor HOME is set")]
    NoCacheFolder,
    /// rustc lacks the target, and the caller allows no download.
    #[error("there is no compiler for {TARGET}, and nothing may be downloaded")]
    Offline,
    /// rustc lacks the target, and rustup has failed with this error.
    #[error("there is no compiler for {TARGET}: {0}")]
    NotAdded(Box<Error>),
}

fn on_a_new_line(text: &str) -> String {
    let text = text.trim_end();
    if text.is_empty() { String::new() } else { format!("\n{text}") }
}

impl Error {
    /// Returns advice for the user.
    pub fn hint(&self) -> String {
        match self {
            Self::NotStarted { .. } => {
                "install Rust (https://rustup.rs), or put cargo and rustc on the PATH".to_owned()
            }
            Self::NoCacheFolder => "set HOME or XDG_CACHE_HOME".to_owned(),
            Self::Offline => format!(
                "with a network, `rustup target add {TARGET}`, or this command without --offline"
            ),
            Self::NotAdded(error) if matches!(**error, Self::NotStarted { .. }) => {
                format!(
                    "install Rust with rustup (https://rustup.rs), or your system's package for {TARGET}"
                )
            }
            _ => format!("with a network, `rustup target add {TARGET}`"),
        }
    }
}
