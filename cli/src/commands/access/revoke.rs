//! `quorate access revoke`: revokes the keys of a client or an operator on all nodes.

use clap::Args;
use quorate_operator::access::{RevokeScope, Revoked};

use crate::error::Result;
use crate::options::GlobalArgs;
use crate::terminal::output::print_result;

pub(super) const HELP: &str = "\
Also revokes a name of the file `clients`, without a change on any host. If a node does not confirm,
the command names it, and the exit code is 5. Run it again to ask all nodes again. You cannot revoke
the identity that you use.

Examples:
  quorate access revoke billing
  quorate access revoke billing --old-key";

#[derive(Debug, Args)]
pub(crate) struct RevokeArgs {
    /// Name of the client or operator
    name: String,
    /// Revoke only the older key, after `quorate access rotate`
    #[arg(long)]
    old_key: bool,
}

pub(super) async fn run(args: &RevokeArgs, options: &GlobalArgs) -> Result {
    let name = args.name.as_str();
    let scope = if args.old_key { RevokeScope::OldKey } else { RevokeScope::AllKeys };
    let Revoked { confirmed, only_key } = options.cluster()?.revoke(name, scope).await?;
    let text = match only_key {
        None => format!("revoked on {}", confirmed.nodes()),
        Some(key) => {
            eprintln!(
                "warning: nothing was revoked now; the only key of {name} still works: {key}"
            );
            format!("earlier revocations hold on {}", confirmed.nodes())
        }
    };
    print_result(&confirmed, |_| text, options)
}
