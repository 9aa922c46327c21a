//! `quorate backup restore`: begins a new cluster with a state from an archive.

use clap::Args;
use serde::Serialize;

use super::extract::{StateArgs, extract};
use super::replay::temporary_directory;
use crate::commands::snapshot::Target;
use crate::commands::snapshot::restore::{Restore, RestoreOutput, RestoredAccessArgs};
use crate::error::Result;
use crate::local_node::config::{ConfigSourceArgs, read_config};
use crate::options::GlobalArgs;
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
    timeline: &'a str,
    hash_checked: bool,
}

pub(crate) async fn run(args: &BackupRestoreArgs, options: &GlobalArgs) -> Result {
    let restore =
        Restore::begin(read_config(&args.source, None)?.config, "the backup".to_owned()).await?;
    let directory = temporary_directory()?;
    let file = directory.path().join("snapshot");
    let state = extract(&args.state, &file, &Target::open(&file, options)?, options).await?;
    let restored = restore.finish(&file, args.access, options).await?;
    let output = Output { restored, timeline: &state.timeline, hash_checked: state.hash_checked };
    print_result(&output, |it| format!("{}\n{}", state.remarks(), it.restored.text()), options)
}
