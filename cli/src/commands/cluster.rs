//! `quorate cluster` and its subcommands.

mod drain;
mod form;
mod hash;
mod lead;
mod remove;
mod seat;
mod status;

use clap::Subcommand;

use self::drain::DrainArgs;
use self::form::FormArgs;
use self::lead::LeadArgs;
use self::remove::RemoveArgs;
use self::seat::SeatCommand;
use self::status::StatusArgs;
use crate::error::Result;
use crate::online::online;
use crate::options::GlobalArgs;

#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    /// Show the role, indexes and module of every node
    #[command(after_help = status::HELP)]
    Status(StatusArgs),
    /// Form a new cluster from nodes that wait for this command
    #[command(after_help = form::HELP)]
    Form(FormArgs),
    /// Admit a node to a seat
    #[command(subcommand)]
    Seat(SeatCommand),
    /// Remove a node for good; asks first
    #[command(after_help = remove::HELP)]
    Remove(RemoveArgs),
    /// Make a node the leader
    #[command(after_help = lead::HELP)]
    Lead(LeadArgs),
    /// Keep a node from leading, until it restarts
    #[command(after_help = drain::HELP)]
    Drain(DrainArgs),
    /// Read and compare the data of all nodes
    #[command(after_help = hash::HELP)]
    Hash,
}

pub(crate) fn run(command: &ClusterCommand, options: &GlobalArgs) -> Result {
    match command {
        ClusterCommand::Status(args) => online(status::run(args, options), options),
        ClusterCommand::Form(args) => online(form::run(args, options), options),
        ClusterCommand::Seat(command) => online(seat::run(command, options), options),
        ClusterCommand::Remove(args) => online(remove::run(args, options), options),
        ClusterCommand::Lead(args) => online(lead::run(args, options), options),
        ClusterCommand::Drain(args) => online(drain::run(args, options), options),
        ClusterCommand::Hash => online(hash::run(options), options),
    }
}
