//! `quorate access revoke`: takes keys away on all nodes.

use std::time::Duration;

use clap::Args;
use futures::future::join_all;
use quorate_admin_api::{AccessInfo, AccessRequest, KeyInfo, NamedKey};
use tokio::time::Instant;

use super::change::change;
use super::{is_revoked, keys_of, refused, unknown_name};
use crate::client::admin_api::AdminClient;
use crate::error::Result;
use crate::options::GlobalArgs;
use crate::terminal::output::print_result;

/// Time for the other nodes to show their files.
const SEARCH_TIME: Duration = Duration::from_secs(2);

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
    // Another operator may rotate again meanwhile. The key that was new must not become the old one then.
    let mut chosen: Option<Vec<NamedKey>> = None;
    let mut remaining = None;
    let plan = async |list: &AccessInfo| {
        let mut revoke = match (&chosen, args.old_key) {
            (Some(keys), true) => keys.clone(),
            (None, true) => old_key(list, name)?,
            (_, false) => all_keys(list, name).await?,
        };
        revoke.retain(|key| !list.revoked.contains(key));
        if let ([only], None, true) = (&keys_of(list, name)[..], &chosen, args.old_key) {
            remaining = Some(only.public_key.clone());
        }
        chosen = Some(revoke.clone());
        Ok(AccessRequest { revoke, ..AccessRequest::default() })
    };
    let whose = if args.old_key { "the old key of " } else { "" };
    let confirmed =
        change(&format!("the cluster has revoked {whose}{name}"), options, plan).await?;
    let Some(key) = remaining else {
        return print_result(&confirmed, |it| format!("revoked on {}", it.nodes()), options);
    };
    eprintln!("warning: nothing was revoked now; the only key of {name} still works: {key}");
    print_result(&confirmed, |it| format!("earlier revocations hold on {}", it.nodes()), options)
}

fn old_key(list: &AccessInfo, name: &str) -> Result<Vec<NamedKey>> {
    match &keys_of(list, name)[..] {
        [] | [_] if is_revoked(list, name) => Ok(Vec::new()),
        [] => Err(unknown_name(name)),
        [_] => Err(refused(format!("{name} has only one key")).hint(
            "`quorate access rotate` adds a new one; without --old-key, this one is revoked",
        )),
        [old, ..] if old.from == KeyInfo::FROM_FILE => {
            Err(refused(format!("the file `clients` does not say which key of {name} is older"))
                .hint(
                    "run `quorate access import` first; it takes the first line for the older key",
                ))
        }
        [old, ..] => Ok(vec![named(old)]),
    }
}

async fn all_keys(list: &AccessInfo, name: &str) -> Result<Vec<NamedKey>> {
    let keys = keys_of(list, name);
    if !keys.is_empty() || is_revoked(list, name) {
        return Ok(keys.into_iter().map(named).collect());
    }
    // A node may have missed the file from which the name was removed.
    let deadline = Instant::now() + SEARCH_TIME;
    let nodes = list.nodes.iter();
    let asked = nodes.map(async |node| AdminClient::new(&node.admin, deadline).access(true).await);
    let mut silent = Vec::new();
    for (node, answer) in list.nodes.iter().zip(join_all(asked).await) {
        match answer.as_ref().map(|other| keys_of(other, name)) {
            Ok(keys) if keys.is_empty() => {}
            Ok(keys) => return Ok(keys.into_iter().map(named).collect()),
            Err(error) => silent.push(format!("\n  node {}: {error}", node.id)),
        }
    }
    Err(if silent.is_empty() {
        unknown_name(name)
    } else {
        refused(format!("only the file of a silent node may have {name}{}", silent.concat()))
    })
}

fn named(key: &KeyInfo) -> NamedKey {
    NamedKey { name: key.name.clone(), public_key: key.public_key.clone() }
}
