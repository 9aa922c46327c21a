//! `quorate access import`: copies a file `clients` into the replicated list.

use std::collections::BTreeSet;
use std::path::PathBuf;

use clap::Args;
use quorate_admin_api::{AccessInfo, AccessRequest, KeyInfo, NewKey};
use quorate_node::access::describe;
use quorate_node::identity::{FILE_BYTES_MAX, parse_clients};
use serde::Serialize;

use super::change::{Confirmed, change};
use crate::error::{CliError, Result};
use crate::options::GlobalArgs;
use crate::terminal::input::{name, read_text};
use crate::terminal::output::print_result;

pub(super) const HELP: &str = "\
All keys keep working. For these names, the list then overrides the files on the hosts. A line
is skipped if the list has other keys or rights for its name, or has revoked it.

Examples:
  quorate access import prod/clients";

#[derive(Debug, Args)]
pub(crate) struct ImportArgs {
    /// File with a line `NAME PUBLIC-KEY RIGHTS` for each key
    file: PathBuf,
}

#[derive(Debug, Serialize)]
struct Imported {
    /// Names of the lines that the list has now.
    imported: Vec<String>,
    skipped: Vec<String>,
    #[serde(flatten)]
    confirmed: Confirmed,
}

pub(super) async fn run(args: &ImportArgs, options: &GlobalArgs) -> Result {
    let lines = parse_clients(&read_text(&args.file, FILE_BYTES_MAX)?)
        .map_err(|problem| CliError::input(format!("{}: {problem}", name(&args.file))))?;
    let lines = describe(&lines);
    let (mut imported, mut skipped) = (Vec::new(), Vec::new());
    let plan = async |list: &AccessInfo| {
        let listed = || list.keys.iter().filter(|key| key.from == KeyInfo::FROM_CLUSTER);
        let present: BTreeSet<_> =
            listed().map(|it| (&it.name, &it.public_key, &it.rights)).collect();
        let revoked = list.revoked.iter().map(|it| (&it.name, &it.public_key));
        let (names, keys): (BTreeSet<_>, BTreeSet<_>) =
            listed().map(|it| (&it.name, &it.public_key)).chain(revoked).unzip();
        let mut add = Vec::new();
        (imported, skipped) = (Vec::new(), Vec::new());
        for KeyInfo { name, public_key, rights, .. } in lines.iter().cloned() {
            if present.contains(&(&name, &public_key, &rights)) {
                imported.push(name);
            } else if names.contains(&name) || keys.contains(&public_key) {
                skipped.push(name);
            } else {
                imported.push(name.clone());
                add.push(NewKey { name, public_key, rights });
            }
        }
        Ok(AccessRequest { add, ..AccessRequest::default() })
    };
    let confirmed = change("the cluster has imported the file", options, plan).await?;
    print_result(&Imported { imported, skipped, confirmed }, Imported::text, options)
}

impl Imported {
    fn text(&self) -> String {
        let (count, nodes) = (self.imported.len(), self.confirmed.nodes());
        let lines = count + self.skipped.len();
        let mut text = format!("imported {count} of {lines} keys on {nodes}");
        if !self.skipped.is_empty() {
            let skipped = self.skipped.join(", ");
            text += &format!("\nskipped, because the list has changed or revoked them: {skipped}");
        }
        text
    }
}
