//! `quorate cluster lead`: transfers leadership.

use clap::Args;
use quorate_operator::{AdminClient, UnconfirmedPolicy};

use crate::error::Result;
use crate::options::GlobalArgs;
use crate::terminal::output::print_result;

pub(crate) const HELP: &str = "\
Examples:
  quorate cluster lead 2";

#[derive(Debug, Args)]
pub(crate) struct LeadArgs {
    /// Id of the node
    node: u64,
}

pub(crate) async fn run(args: &LeadArgs, options: &GlobalArgs) -> Result {
    let cluster = options.cluster_of_nodes().await?;
    let node = args.node;
    let transfer = async |leader: AdminClient| leader.transfer_leadership(node).await;
    // If the leader does not confirm the request, send it again. A transfer changes nothing that users notice.
    let done = cluster.ask_leader(UnconfirmedPolicy::Retry, transfer).await?;
    print_result(&done, |_| format!("node {node} leads"), options)
}
