//! `quorate identity`: generates the keys and certificates of the nodes, and of the first operator.
//!
//! These commands only change the directory of a cluster (`keys/cluster_folder.rs`), and contact no node. The user
//! then copies the files to the hosts. docs/run/security.md explains them.
//!
//! An *identity* is a directory with the keys of one node, operator or client. A *seat* is a numbered position in a
//! cluster: a node that has lost its data gets a new id, but keeps its seat and the identity of that seat.
//!
//! `quorate access` adds all other operators, and the clients.

mod new;

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use quorate_core::seat::{SEAT_MAX, seat_of};
use quorate_network::tls::seat_name;
use serde_json::json;

use crate::error::Result;
use crate::keys::cluster_folder::ClusterFolder;
use crate::keys::kubernetes::{RELEASE, SECRET};
use crate::keys::node_config::{Host, parse_host};
use crate::keys::seat_config::SeatConfig;
use crate::options::GlobalArgs;
use crate::terminal::output::print_result;

#[derive(Debug, Subcommand)]
pub(crate) enum IdentityCommand {
    /// Generate the identities of a new cluster, and a configuration for each node
    #[command(after_help = new::HELP)]
    New(new::NewIdentityArgs),
    /// Generate the identity of a further seat
    #[command(after_help = "\
With --config-from, also writes its configuration. `quorate cluster seat open` then admits its node.

Examples:
  quorate identity seat prod 4 --host 10.0.0.4 --config-from prod/seat-1/quorate.toml")]
    Seat(SeatIdentityArgs),
    /// Renew the certificates of all nodes and operators, with the same private keys
    #[command(after_help = "\
Replaces each tls.crt in the directory. Copy these files to the hosts and operators. A seat keeps
its directory under each id, so that of node 1002 is seat-2.

Examples:
  quorate identity renew prod")]
    Renew(IdentityDirectoryArgs),
}

#[derive(Debug, Args)]
pub(crate) struct IdentityDirectoryArgs {
    /// Directory from `quorate identity new`
    #[arg(value_name = "DIR")]
    directory: PathBuf,
}

#[derive(Debug, Args)]
pub(crate) struct SeatIdentityArgs {
    /// Directory from `quorate identity new`
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// Number of the seat
    #[arg(value_parser = clap::value_parser!(u64).range(1..=SEAT_MAX))]
    seat: u64,
    /// Name or address under which clients of the HTTP API reach the seat; can be repeated
    #[arg(long = "host", value_name = "HOST", value_parser = parse_host)]
    hosts: Vec<Host>,
    /// Configuration of another seat, which is copied with this seat and its first --host
    #[arg(long, value_name = "FILE", requires = "hosts")]
    config_from: Option<PathBuf>,
}

pub(crate) fn run(command: &IdentityCommand, options: &GlobalArgs) -> Result {
    match command {
        IdentityCommand::New(args) => new::run(args, options),
        IdentityCommand::Seat(args) => add_seat(args, options),
        IdentityCommand::Renew(args) => renew(args, options),
    }
}

fn add_seat(args: &SeatIdentityArgs, options: &GlobalArgs) -> Result {
    let hosts: Vec<String> = args.hosts.iter().map(Host::to_string).collect();
    let seat = args.seat;
    let config = match (&args.config_from, args.hosts.first()) {
        (Some(original), Some(host)) => Some(SeatConfig::derive(original, seat, host)?),
        _ => None,
    };
    let config_text = config.as_ref().map(|config| config.text.as_str());
    let identity = ClusterFolder::open(&args.directory)?.add_seat(seat, &hosts, config_text)?;
    let directory = identity.display();
    let text = |_: &_| match &config {
        Some(SeatConfig { peer, .. }) => format!(
            "{directory} has the identity and the configuration of seat {seat}.\n\
             The other seats need this line in [cluster.peers]: {seat} = \"{peer}\""
        ),
        None => format!("{directory} has the identity of seat {seat}"),
    };
    print_result(&json!({ "identity": identity }), text, options)
}

fn renew(args: &IdentityDirectoryArgs, options: &GlobalArgs) -> Result {
    let renewed = ClusterFolder::open(&args.directory)?.renew()?;
    for name in &renewed {
        // `renewed` has the names of the subdirectories whose certificates were replaced.
        if let Some(seat) = seat_of_node_directory(name, &renewed) {
            eprintln!(
                "warning: both {name} and {seat} exist; a node with node.seat needs the tls.crt of {seat}"
            );
        }
    }
    let text = |_: &_| match kubernetes_advice(&args.directory) {
        Some(advice) => format!("copy the new tls.crt of each operator, and {advice}"),
        None => format!("copy the new tls.crt of each: {}", renewed.join(", ")),
    };
    print_result(&json!({ "renewed": renewed }), text, options)
}

/// If `name` is the directory of a node, and `directories` also has one for that node's seat, returns the latter. For
/// example, returns `seat-2` for `node-2`. Both exist after a node with a fixed id was given a seat.
fn seat_of_node_directory(name: &str, directories: &[String]) -> Option<String> {
    let node = name.strip_prefix("node-")?.parse().ok()?;
    let seat = seat_name(seat_of(node));
    if directories.contains(&seat) { Some(seat) } else { None }
}

/// Tells the user how to bring changed files to the pods. Returns `None` unless the directory was generated with
/// `--kubernetes`, which writes the file [`RELEASE`].
fn kubernetes_advice(directory: &Path) -> Option<String> {
    if !directory.join(RELEASE).exists() {
        return None;
    }
    Some(format!("update the Secret: kubectl apply -f {}", directory.join(SECRET).display()))
}
