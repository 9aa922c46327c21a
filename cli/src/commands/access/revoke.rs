//! `quorate access revoke`: revokes the keys of a client or an operator on all nodes, and at all partitions of a
//! service.

use clap::Args;
use quorate_operator::access::{Confirmed, RevokeScope, Revoked};

use crate::error::Result;
use crate::options::GlobalArgs;
use crate::terminal::output::{print_partitions, print_result};

pub(super) const HELP: &str = "\
Also revokes a name of the file `clients`, without a change on any host. If a node does not confirm,
the command names it, and the exit code is 5. Run it again to ask all nodes again. You cannot revoke
the identity that you use. With --service, the command revokes at all partitions.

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
    // Also revoke at the *spares*, the empty clusters that wait for a later split, because they admit clients too.
    let partitions = options.partitions_and_spares()?;
    let results = partitions.revoke(name, scope).await?;
    // A revocation is urgent, so the listed partitions get it even if others are missing.
    let listed = options.check_lists_all_partitions().await;
    listed.map_err(|error| error.about(&format!("{name} is revoked only at some partitions")))?;

    // `only_key` is set if `--old-key` has found no old key. It is then the one key that the name has.
    let has_revoked_nothing = results.iter().all(|revoked| revoked.only_key.is_some());
    if has_revoked_nothing && let Some(key) = &results[0].only_key {
        eprintln!("warning: nothing was revoked now; the only key of {name} still works: {key}");
    }
    if let [only] = results.as_slice() {
        return print_result(&only.confirmed, |_| describe(only), options);
    }
    // The JSON output shows only the confirmations. The text output needs the whole result of a partition, so the
    // closure finds it by the partition's number, which counts from 1.
    let confirmations: Vec<&Confirmed> = results.iter().map(|revoked| &revoked.confirmed).collect();
    let text = |number: u32, _: &&Confirmed| {
        format!("partition {number}: {}", describe(&results[number as usize - 1]))
    };
    print_partitions(&confirmations, text, options)
}

fn describe(revoked: &Revoked) -> String {
    let nodes = revoked.confirmed.nodes();
    if !revoked.is_name_known {
        format!("never admitted on {nodes}")
    } else if revoked.only_key.is_some() {
        format!("earlier revocations hold on {nodes}")
    } else {
        format!("revoked on {nodes}")
    }
}
