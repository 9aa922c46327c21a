//! `quorate cluster drain`: keeps a node from leading.

use clap::Args;
use quorate_admin_api::Drain;
use serde::Serialize;

use crate::error::Result;
use crate::options::GlobalArgs;
use crate::terminal::output::print_result;

pub(crate) const HELP: &str = "\
If the node leads, it transfers leadership. It leads again only if no other node can.

Examples:
  quorate cluster drain 3
  quorate cluster drain 3 --off";

#[derive(Debug, Args)]
pub(crate) struct DrainArgs {
    /// Id of the node
    node: u64,
    /// Let the node lead again
    #[arg(long)]
    off: bool,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
struct DrainOutput {
    drained: bool,
    may_still_lead: bool,
}

pub(crate) async fn run(args: &DrainArgs, options: &GlobalArgs) -> Result {
    let node = args.node;
    let outcome =
        options.cluster_of_nodes().await?.drain(node, Drain { drained: !args.off }).await?;
    let output =
        DrainOutput { drained: outcome.drain.drained, may_still_lead: outcome.may_still_lead };
    let text = |output: &DrainOutput| {
        if output.may_still_lead {
            format!("node {node} is drained, but still leads, until another voter can take over")
        } else if output.drained {
            format!("node {node} does not lead, until it restarts or `--off`")
        } else {
            format!("node {node} can lead again")
        }
    };
    print_result(&output, text, options)
}
