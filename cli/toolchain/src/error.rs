//! Errors of this crate.

use std::io;
use std::path::PathBuf;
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
    /// A file or directory could not be used.
    #[error("cannot {action} {}: {source}", .path.display())]
    File {
        /// Failed action, such as `create`.
        action: &'static str,
        /// File or directory.
        path: PathBuf,
        /// Error from the operating system.
        source: io::Error,
    },
    /// There is no cache directory for downloads.
    #[error("there is no cache directory: neither XDG_CACHE_HOME nor HOME is set")]
    NoCacheFolder,
    /// A download would be necessary, but the caller does not allow it.
    #[error("{missing} is not installed, and nothing may be downloaded")]
    Offline {
        /// Missing program or target.
        missing: &'static str,
    },
    /// A file is missing from Debian's packages.
    #[error("Debian's packages do not contain {0}")]
    NotInPackages(&'static str),
    /// There is no linker for modules. The path is that of `rust-lld`.
    #[error("there is no linker for modules: neither {} nor wasm-ld", .0.display())]
    NoLinker(PathBuf),
    /// There is no compiler, and neither rustup nor Debian could provide one.
    #[error("there is no compiler for {TARGET}\n  rustup: {rustup}\n  Debian's packages: {debian}")]
    Missing {
        /// Error from rustup.
        rustup: Box<Error>,
        /// Error from Debian's packages.
        debian: Box<Error>,
    },
}

fn on_a_new_line(text: &str) -> String {
    let text = text.trim_end();
    if text.is_empty() { String::new() } else { format!("\n{text}") }
}

impl Error {
    /// Returns a function for `map_err` that converts an I/O error into [`Error::File`].
    pub(crate) fn file(
        action: &'static str,
        path: impl Into<PathBuf>,
    ) -> impl FnOnce(io::Error) -> Self {
        let path = path.into();
        move |source| Self::File { action, path, source }
    }

    /// Returns advice for the user.
    pub fn hint(&self) -> String {
        match self {
            // A missing `apt-get` only means that this is not Debian. It gets the general advice at the end.
            Self::NotStarted { command, .. } if !command.starts_with("apt-get") => {
                "install Rust (https://rustup.rs), or put cargo and rustc on the PATH".to_owned()
            }
            Self::NoLinker(_) => "install lld: on Debian, apt-get install lld".to_owned(),
            Self::NoCacheFolder => "set HOME or XDG_CACHE_HOME".to_owned(),
            Self::File { .. } => "check its permissions and the free disk space".to_owned(),
            Self::Offline { .. } => format!(
                "with a network, `rustup target add {TARGET}`, or this command without --offline"
            ),
            Self::Missing { rustup, .. } if matches!(**rustup, Self::Offline { .. }) => {
                rustup.hint()
            }
            _ => format!(
                "with a network, `rustup target add {TARGET}`; \
                 on Debian, `apt-get update` and try again"
            ),
        }
    }
}
