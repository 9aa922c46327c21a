//! Connects the backup (the crate `quorate_backup`) to a running cluster.
//!
//! The *copier* of that crate writes log entries and snapshots to an *archive*, and gets them from [`Nodes`]. In the
//! other direction, `report.rs` tells the nodes what the archive can restore.
//! `development.rs` finds the archive that `quorate dev` keeps. `owner.rs` checks whose archive a node restores.
//! `present.rs` tells whether an archive has all changes of the running cluster.

mod development;
mod nodes;
mod owner;
mod present;
mod report;

use std::io;

pub use self::nodes::Nodes;
pub use self::owner::{check_owner, cluster_keys};
pub use self::present::Present;
pub use self::report::{Finding, OLDER_SNAPSHOTS, REPLAY, Restorable};
use crate::{CliError, Exit, Slug};

/// Returns the error for the directory of an archive that cannot be opened.
pub fn cannot_open(directory: &str, error: &io::Error) -> CliError {
    let text = format!("cannot open {directory}: {error}");
    CliError::new(Exit::REFUSED, Slug::ArchiveUnreachable, text)
}
