//! `quorate access`: shows and changes the replicated list of clients. docs/run/security.md explains it.

mod change;
mod import;
mod new_key;
mod revoke;

use clap::{Args, Subcommand};
use quorate_admin_api::{AccessInfo, KeyInfo};
use tokio::time::Instant;

use crate::client::online;
use crate::client::topology::discover;
use crate::error::{CliError, Result, Slug};
use crate::exit_code::Exit;
use crate::options::GlobalArgs;
use crate::terminal::output::{format_table, print_result};

#[derive(Debug, Subcommand)]
pub(crate) enum AccessCommand {
    /// Generate the identity of a client or an operator, and admit it on all nodes
    #[command(after_help = new_key::ADD_HELP)]
    Add(new_key::AddArgs),
    /// Show the clients and operators
    #[command(after_help = "\
Shows the list of the cluster, together with the file `clients` of the node that answers.

Examples:
  quorate access list
  quorate access list -o json")]
    List(ListArgs),
    /// Give a client or an operator a second key, with the same name and rights
    #[command(after_help = new_key::ROTATE_HELP)]
    Rotate(new_key::RotateArgs),
    /// Revoke a client or an operator on all nodes, and end its connections
    #[command(after_help = revoke::HELP)]
    Revoke(revoke::RevokeArgs),
    /// Copy a file `clients` into the list of the cluster
    #[command(after_help = import::HELP)]
    Import(import::ImportArgs),
}

#[derive(Debug, Args)]
pub(crate) struct ListArgs {
    /// Accept the list of a node that has no majority; it may be old
    #[arg(long)]
    stale: bool,
}

pub(crate) fn run(command: &AccessCommand, options: &GlobalArgs) -> Result {
    match command {
        AccessCommand::Add(args) => online(new_key::add(args, options), options),
        AccessCommand::List(args) => online(list(args, options), options),
        AccessCommand::Rotate(args) => online(new_key::rotate(args, options), options),
        AccessCommand::Revoke(args) => online(revoke::run(args, options), options),
        AccessCommand::Import(args) => online(import::run(args, options), options),
    }
}

async fn list(args: &ListArgs, options: &GlobalArgs) -> Result {
    let deadline = Instant::now() + options.timeout;
    let topology = discover(options, deadline).await?;
    let list = topology.request(deadline, async |admin| admin.access(args.stale).await).await?;
    if list.file_only {
        eprintln!("warning: the node has security.file-only, and admits only its file `clients`");
    }
    print_result(&list, |list| format_keys(&list.keys), options)
}

/// Formats keys that are sorted by name.
pub(crate) fn format_keys(keys: &[KeyInfo]) -> String {
    let rows = keys.chunk_by(|one, other| one.name == other.name).flat_map(|of_name| {
        of_name.iter().enumerate().map(|(number, key)| {
            let is_old = key.from == KeyInfo::FROM_CLUSTER && number + 1 < of_name.len();
            let name = if is_old { format!("{} (old key)", key.name) } else { key.name.clone() };
            let added_by = key.added_by.clone().unwrap_or_default();
            vec![name, key.rights.clone(), key.from.clone(), added_by]
        })
    });
    format_table(&["NAME", "RIGHTS", "FROM", "ADDED BY"], rows)
}

/// Returns the admitted keys of a name. Those of the replicated list are oldest first.
fn keys_of<'a>(list: &'a AccessInfo, name: &str) -> Vec<&'a KeyInfo> {
    list.keys.iter().filter(|key| key.name == name).collect()
}

fn is_revoked(list: &AccessInfo, name: &str) -> bool {
    list.revoked.iter().any(|key| key.name == name)
}

fn refused(text: String) -> CliError {
    CliError::new(Exit::REFUSED, Slug::AccessRefused, text)
}

fn unknown_name(name: &str) -> CliError {
    refused(format!("the cluster does not admit {name}"))
        .hint("`quorate access list` shows the names")
}
