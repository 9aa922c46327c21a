//! `quorate access`: shows and changes the replicated list of clients. docs/run/security.md explains it.

mod add;
mod import;
pub(crate) mod list;
mod new_identity;
mod revoke;
mod rotate;

use clap::Subcommand;

use crate::error::Result;
use crate::online::online;
use crate::options::GlobalArgs;

#[derive(Debug, Subcommand)]
pub(crate) enum AccessCommand {
    /// Generate the identity of a client or an operator, and admit it on all nodes
    #[command(after_help = add::HELP)]
    Add(add::AddArgs),
    /// Show the clients and operators
    #[command(after_help = list::HELP)]
    List(list::ListArgs),
    /// Give a client or an operator a second key, with the same name and rights
    #[command(after_help = rotate::HELP)]
    Rotate(rotate::RotateArgs),
    /// Revoke a client or an operator on all nodes, and end its connections
    #[command(after_help = revoke::HELP)]
    Revoke(revoke::RevokeArgs),
    /// Copy a file `clients` into the list of the cluster
    #[command(after_help = import::HELP)]
    Import(import::ImportArgs),
}

/// Runs a subcommand. `online` blocks until it has ended, and sends the log to standard error.
pub(crate) fn run(command: &AccessCommand, options: &GlobalArgs) -> Result {
    match command {
        AccessCommand::Add(args) => online(add::run(args, options), options),
        AccessCommand::List(args) => online(list::run(args, options), options),
        AccessCommand::Rotate(args) => online(rotate::run(args, options), options),
        AccessCommand::Revoke(args) => online(revoke::run(args, options), options),
        AccessCommand::Import(args) => online(import::run(args, options), options),
    }
}
