//! `quorate cluster form`: lets waiting nodes form a new cluster.

use clap::Args;
use quorate_admin_api::Formed;
use quorate_node::config::HostPort;
use quorate_operator::Cluster;

use crate::error::{CliError, Result};
use crate::keys::node_config::{ADMIN_PORT, CLIENT_PORT};
use crate::options::GlobalArgs;
use crate::terminal::output::print_result;

pub(crate) const HELP: &str = "\
Nodes without data, and without cluster.form = true, wait for this command. They form a cluster only
if all nodes of [cluster.peers] answer, none belongs to a cluster, and no endpoint that you name is
left out. The permission is not stored, and repeating the command changes nothing. One node passes
the command to the others.

Examples:
  quorate cluster form
  quorate cluster form --admin 10.0.0.1:8402";

#[derive(Debug, Args)]
pub(crate) struct FormArgs {
    /// Admin address of one node; by default port 7402 of the endpoints
    #[arg(long, value_name = "HOST:PORT")]
    admin: Option<HostPort>,
}

pub(crate) async fn run(args: &FormArgs, options: &GlobalArgs) -> Result {
    let cluster = options.cluster_of_nodes().await?;
    let formed = cluster.form(&admin_addresses(args, &cluster)?).await?;
    let text = |result: &Formed| {
        let text = if result.formed { "formed the cluster" } else { "the cluster exists already" };
        text.to_owned()
    };
    print_result(&formed, text, options)
}

/// Nodes announce their admin addresses only once they are members. So this needs a flag, or the default ports.
fn admin_addresses(args: &FormArgs, cluster: &Cluster) -> Result<Vec<String>> {
    if let Some(admin) = &args.admin {
        return Ok(vec![admin.to_string()]);
    }
    // With `--via`, all nodes are reached through one admin address, so that one is known.
    if let Some(via) = cluster.tunnel() {
        return Ok(vec![via.to_owned()]);
    }
    cluster.endpoints().iter().map(|endpoint| default_admin_address(endpoint)).collect()
}

/// Turns `tcp://HOST:7400` into `HOST:7402`. Fails for any other port.
fn default_admin_address(endpoint: &str) -> Result<String> {
    let address = endpoint.trim_start_matches("tcp://");
    match address.strip_suffix(&format!(":{CLIENT_PORT}")) {
        Some(host) => Ok(format!("{host}:{ADMIN_PORT}")),
        None => Err(CliError::input(format!("the admin address of {endpoint} is unknown"))
            .hint("give the admin address of one node with --admin HOST:PORT")),
    }
}
