//! `quorate repair` and its subcommands.

mod compact;
pub(crate) mod quorum;
pub(crate) mod skip;

use clap::Subcommand;

use self::skip::RepairSkipArgs;
use crate::error::Result;
use crate::online::online;
use crate::options::GlobalArgs;

#[derive(Debug, Subcommand)]
pub(crate) enum RepairCommand {
    /// Skip an operation at which a node panics; asks first
    #[command(after_help = skip::HELP)]
    Skip(RepairSkipArgs),
    /// Start a new cluster with this node, if most nodes are lost for good; asks first
    #[command(after_help = quorum::HELP)]
    Quorum(quorum::RepairQuorumArgs),
    /// Give the space of deleted data back to the disk
    #[command(after_help = compact::HELP)]
    Compact(compact::RepairCompactArgs),
}

/// All three commands work on the files of a stopped node. `online` only starts the log and an async runtime.
pub(crate) fn run(command: &RepairCommand, options: &GlobalArgs) -> Result {
    match command {
        RepairCommand::Skip(args) => online(skip::run(args, options), options),
        RepairCommand::Quorum(args) => online(quorum::run(args, options), options),
        RepairCommand::Compact(args) => compact::run(args, options),
    }
}
