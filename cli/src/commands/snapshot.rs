//! `quorate snapshot` and its subcommands.

mod inspect;
pub(crate) mod restore;
mod save;

use clap::Subcommand;

use self::inspect::SnapshotInspectArgs;
use self::restore::SnapshotRestoreArgs;
use self::save::SnapshotSaveArgs;
use crate::error::Result;
use crate::online::online;
use crate::options::GlobalArgs;

#[derive(Debug, Subcommand)]
pub(crate) enum SnapshotCommand {
    /// Save the data of a node to a file
    #[command(after_help = save::HELP)]
    Save(SnapshotSaveArgs),
    /// Check a snapshot file, and show what it contains
    #[command(after_help = inspect::HELP)]
    Inspect(SnapshotInspectArgs),
    /// Start a new cluster with a snapshot
    #[command(after_help = restore::HELP)]
    Restore(SnapshotRestoreArgs),
}

/// `online` starts the log and an async runtime. Only `save` contacts a cluster.
pub(crate) fn run(command: &SnapshotCommand, options: &GlobalArgs) -> Result {
    match command {
        SnapshotCommand::Save(args) => online(save::run(args, options), options),
        SnapshotCommand::Inspect(args) => inspect::run(args, options),
        SnapshotCommand::Restore(args) => online(restore::run(args, options), options),
    }
}
