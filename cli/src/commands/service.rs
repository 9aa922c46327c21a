//! `quorate service` and its subcommands.

mod announce;
mod list;
mod restore;
mod split;

use clap::Subcommand;

use super::backup::replay::on_module_thread;
use crate::error::Result;
use crate::online::online;
use crate::options::GlobalArgs;

#[derive(Debug, Subcommand)]
pub(crate) enum ServiceCommand {
    /// Show the health of each service and partition
    #[command(after_help = list::HELP)]
    List,
    /// Restore all services to one moment, at which they agree on their messages
    #[command(after_help = restore::HELP)]
    Restore(restore::ServiceRestoreArgs),
    /// Double the partitions of a running service, with its data
    #[command(after_help = split::HELP)]
    Split(split::SplitArgs),
    /// Update the addresses at which clients find the partitions after a split
    #[command(after_help = announce::HELP)]
    Announce,
}

/// `online` runs a command with an async runtime. `on_module_thread` adds the large stack that `restore` needs, because
/// it replays backups.
pub(crate) fn run(command: &ServiceCommand, options: &GlobalArgs) -> Result {
    match command {
        ServiceCommand::List => online(list::run(options), options),
        ServiceCommand::Restore(args) => on_module_thread(|| restore::run(args, options), options),
        ServiceCommand::Split(args) => online(split::run(args, options), options),
        ServiceCommand::Announce => online(announce::run(options), options),
    }
}
