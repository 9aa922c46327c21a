//! `quorate snapshot` and its subcommands.

mod restore;
mod save;

use clap::Subcommand;

use self::restore::SnapshotRestoreArgs;
use self::save::SnapshotSaveArgs;
use crate::client::online;
use crate::error::Result;
use crate::options::GlobalArgs;

#[derive(Debug, Subcommand)]
pub(crate) enum SnapshotCommand {
    /// Save the data of a node to a file
    #[command(after_help = save::HELP)]
    Save(SnapshotSaveArgs),
    /// Begin a new cluster with a snapshot
    #[command(after_help = restore::HELP)]
    Restore(SnapshotRestoreArgs),
}

pub(crate) fn run(command: &SnapshotCommand, options: &GlobalArgs) -> Result {
    match command {
        SnapshotCommand::Save(args) => online(save::run(args, options), options),
        SnapshotCommand::Restore(args) => online(restore::run(args, options), options),
    }
}
