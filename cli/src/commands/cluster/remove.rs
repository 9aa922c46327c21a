//! `quorate cluster remove`: removes a node for good.

use clap::Args;

use crate::error::Result;
use crate::options::GlobalArgs;
use crate::terminal::confirm::confirm;
use crate::terminal::output::print_result;

pub(crate) const HELP: &str = "\
Refused if too few of the other nodes answer. Waits until the node has left, which then stops by
itself. To use its host again, empty the data directory and run `quorate cluster seat open`.

Examples:
  quorate cluster remove 3";

#[derive(Debug, Args)]
pub(crate) struct RemoveArgs {
    /// Id of the node
    node: u64,
}

pub(crate) async fn run(args: &RemoveArgs, options: &GlobalArgs) -> Result {
    let cluster = options.cluster_of_nodes().await?;
    let node = args.node;
    confirm(&format!("node {node} leaves for good, and its data becomes useless"), options)?;
    let done = cluster.remove_member(node).await?;
    print_result(&done, |_| format!("node {node} has left the cluster"), options)
}
