//! `quorate cluster drain`: keeps a node from leading.

use clap::Args;
use quorate_admin_api::Drain;
use tokio::time::Instant;

use crate::client::admin_api::AdminClient;
use crate::client::http::RequestError;
use crate::client::topology::discover;
use crate::error::{CliError, Result, Slug};
use crate::exit_code::Exit;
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

pub(crate) async fn run(args: &DrainArgs, options: &GlobalArgs) -> Result {
    let deadline = Instant::now() + options.timeout;
    let members = discover(options, deadline).await?.topology.members;
    let node = args.node;
    let member = members.iter().find(|member| member.node.0 == node).ok_or_else(|| {
        let text = format!("the cluster has no node {node}");
        CliError::new(Exit::REFUSED, Slug::MembersRefused, text)
            .hint("`quorate cluster status` shows the members")
    })?;
    let drain = Drain { drained: !args.off };
    let drained = AdminClient::new(&member.admin, deadline).drain(&drain).await;
    let drained = drained.map_err(|error| match error {
        RequestError::Refused(_, error) => error.into(),
        error => CliError::new(
            Exit::UNREACHABLE,
            Slug::Unreachable,
            format!("node {node} does not answer at {}: {error}", member.admin),
        ),
    })?;
    let text = |drain: &Drain| {
        if drain.drained {
            format!("node {node} does not lead, until it restarts or `--off`")
        } else {
            format!("node {node} can lead again")
        }
    };
    print_result(&drained, text, options)
}
