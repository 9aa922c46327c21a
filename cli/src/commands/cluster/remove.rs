//! `quorate cluster remove`: removes a node for good.

use clap::Args;
use quorate_operator::{AdminClient, UnconfirmedPolicy};

use crate::error::Result;
use crate::options::GlobalArgs;
use crate::terminal::confirm::confirm;
use crate::terminal::output::print_result;

pub(crate) const HELP: &str = "\
Refused if too few of the other nodes answer. The removed node stops by itself. To use its host
again, empty the data directory and run `quorate cluster seat open`.

Examples:
  quorate cluster remove 3";

#[derive(Debug, Args)]
pub(crate) struct RemoveArgs {
    /// Id of the node
    node: u64,
}

pub(crate) async fn run(args: &RemoveArgs, options: &GlobalArgs) -> Result {
    let cluster = options.cluster().await?;
    let node = args.node;
    confirm(&format!("node {node} leaves for good, and its data becomes useless"), options)?;
    // If the leader's answer is lost, do not retry. Report an unknown outcome, with this hint.
    let unconfirmed = UnconfirmedPolicy::Unknown("`quorate cluster status` shows the members");
    let remove = async |leader: AdminClient| leader.remove_member(node).await;
    let done = cluster.ask_leader(unconfirmed, remove).await?;
    print_result(&done, |_| format!("node {node} leaves the cluster"), options)
}
