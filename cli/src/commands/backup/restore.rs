//! `quorate backup restore`: starts a new cluster with a state from an archive.
//!
//! This is `quorate backup extract` to a temporary file, followed by `quorate snapshot restore`.

use clap::Args;
use serde::Serialize;

use super::extract::{StateArgs, extract};
use super::replay::temporary_directory;
use crate::commands::snapshot::restore::{Restore, RestoreOutput, RestoredAccessArgs};
use crate::error::Result;
use crate::local_node::config::{ConfigSourceArgs, read_config};
use crate::options::GlobalArgs;
use crate::snapshot_file::target::Target;
use crate::terminal::output::print_result;

pub(crate) const HELP: &str = "\
Rebuilds the state as `quorate backup extract` does, and writes it to the data directory of the
configuration, which must be empty. Without an option, restores the newest entry. This node is then
the only member of a new cluster. With its old configuration and identity, all clients and the
backup keep their keys.

Stop all old nodes first. Run the command on one host only, as the user of the node.

Examples:
  quorate backup restore --from s3://backups/orders --config quorate.toml
  quorate backup restore --from s3://backups/orders --config quorate.toml --before 81204007";

#[derive(Debug, Args)]
pub(crate) struct BackupRestoreArgs {
    #[command(flatten)]
    state: StateArgs,
    #[command(flatten)]
    source: ConfigSourceArgs,
    #[command(flatten)]
    access: RestoredAccessArgs,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
struct Output<'a> {
    #[serde(flatten)]
    restored: RestoreOutput,
    /// The history in the archive from which the state comes.
    timeline: &'a str,
    /// True if the archive had a hash from the cluster to compare with.
    hash_checked: bool,
}

pub(crate) async fn run(args: &BackupRestoreArgs, options: &GlobalArgs) -> Result {
    let archive = args.state.archive.source(options)?;
    // Begin before the long replay, so that an unsuitable data directory fails early.
    let join_token = None;
    let config = read_config(&args.source, join_token)?.config;
    let restore = Restore::begin(config, "the backup".to_owned()).await?;

    let directory = temporary_directory()?;
    let file = directory.path().join("snapshot");
    let target = Target::open(&file, options)?;
    let state = extract(&args.state, &archive, &file, &target, options).await?;
    let restored = restore.finish(&file, args.access, options).await?;

    let text = format!("{}\n{}", state.remarks(), restored.text());
    let output = Output { restored, timeline: &state.timeline, hash_checked: state.hash_checked };
    print_result(&output, |_| text, options)
}
