//! `quorate service` and its subcommands.

mod list;

use clap::Subcommand;

use crate::error::Result;
use crate::online::online;
use crate::options::GlobalArgs;

#[derive(Debug, Subcommand)]
pub(crate) enum ServiceCommand {
    /// Show the health of each service and partition
    #[command(after_help = list::HELP)]
    List,
}

pub(crate) fn run(command: &ServiceCommand, options: &GlobalArgs) -> Result {
    match command {
        ServiceCommand::List => online(list::run(options), options),
    }
}
