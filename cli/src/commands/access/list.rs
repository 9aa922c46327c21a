//! `quorate access list`: shows the public keys that a node admits. They come from the replicated list of clients, and
//! from the file `clients` in the node's identity.

use clap::Args;
use quorate_admin_api::KeyInfo;

use crate::error::Result;
use crate::options::GlobalArgs;
use crate::terminal::output::{format_table, print_result};

pub(super) const HELP: &str = "\
Shows the list of the cluster, together with the file `clients` of the node that answers.

Examples:
  quorate access list
  quorate access list -o json";

#[derive(Debug, Args)]
pub(crate) struct ListArgs {
    /// Accept the list of a node that has no majority; it may be old
    #[arg(long)]
    stale: bool,
}

pub(super) async fn run(args: &ListArgs, options: &GlobalArgs) -> Result {
    let cluster = options.cluster().await?;
    let list = cluster.ask_any(async |node| node.access(args.stale).await).await?;
    if list.file_only {
        eprintln!("warning: the node has security.file-only, and admits only its file `clients`");
    }
    print_result(&list, |list| format_keys(&list.keys), options)
}

/// Formats a table of keys, which must be sorted by name.
pub(crate) fn format_keys(keys: &[KeyInfo]) -> String {
    let mut rows = Vec::new();
    for (position, key) in keys.iter().enumerate() {
        // The replicated list has the keys of a name oldest first. The order in a file says nothing.
        let has_successor = keys.get(position + 1).is_some_and(|next| next.name == key.name);
        let is_old = has_successor && key.from == KeyInfo::FROM_CLUSTER;
        let name = if is_old { format!("{} (old key)", key.name) } else { key.name.clone() };
        let added_by = key.added_by.clone().unwrap_or_default();
        rows.push(vec![name, key.rights.clone(), key.from.clone(), added_by]);
    }
    format_table(&["NAME", "RIGHTS", "FROM", "ADDED BY"], rows)
}
