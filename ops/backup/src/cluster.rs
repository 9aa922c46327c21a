//! Connects the backup to a running cluster, through `quorate-operator`.
//!
//! The [`Copier`](crate::Copier) gets log entries and snapshots from [`Nodes`]. In the other direction, `report.rs`
//! tells the nodes what the archive can restore. `development.rs` finds the archive that `quorate dev` keeps.
//! `present.rs` tells whether an archive has all changes of the running cluster.

#![allow(clippy::disallowed_methods, reason = "the simulation has a source of its own")]

mod development;
mod nodes;
mod present;
mod report;

use std::io;

use quorate_operator::{CliError, ErrorKind, Slug};

pub use self::development::{development_archive, has_development_archive};
pub use self::nodes::Nodes;
pub use self::present::Present;
pub use self::report::{Finding, OLDER_SNAPSHOTS, REPLAY, Restorable, report_backup};
use crate::Error;

/// Returns the error for the directory of an archive that cannot be opened.
pub fn cannot_open(directory: &str, error: &io::Error) -> CliError {
    let text = format!("cannot open {directory}: {error}");
    CliError::refused(Slug::ArchiveUnreachable, text)
}

impl From<Error> for CliError {
    fn from(error: Error) -> Self {
        let refused = |slug| Self::refused(slug, error.to_string());
        match error {
            Error::Store { .. } => refused(Slug::ArchiveUnreachable),
            Error::Damaged { .. } => refused(Slug::ArchiveDamaged)
                .hint("`quorate explain archive-damaged` says what can be saved"),
            Error::Incomplete(_) => refused(Slug::ArchiveIncomplete),
            Error::Purged => refused(Slug::ArchiveIncomplete)
                .hint("name the archive of `quorate backup run` with --from or QUORATE_ARCHIVE"),
            Error::Lost(_) => refused(Slug::ArchiveIncomplete).hint(
                "`quorate backup list` shows all gaps; after `quorate backup accept`, only new ones fail",
            ),
            Error::Locked(text) => Self::input(text)
                .hint("name the private key with --key; `quorate backup verify --no-replay` needs none"),
            Error::Ambiguous(text) => Self::input(text)
                .hint("choose one with --cluster; `quorate backup list` shows their times"),
            Error::Cluster(_) => Self::unreachable(error.to_string()),
            Error::NotActivated(_) => {
                Self::new(ErrorKind::ModuleRejected, Slug::ModuleRejected, error.to_string())
            }
            Error::Fault(_) => refused(Slug::HostError),
        }
    }
}
