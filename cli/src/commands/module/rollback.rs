//! `quorate module rollback`: activates an earlier module again.

use clap::Args;
use quorate_operator::deployment::roll_back;

use super::activation::{ActivationArgs, format_deployed};
use crate::error::Result;
use crate::options::GlobalArgs;
use crate::terminal::dialog::TerminalDialog;
use crate::terminal::output::print_result;

pub(crate) const HELP: &str = "\
If both modules have the same state version, the data stays as it is. Otherwise one of them must be
able to migrate the data back.

Only the data can refuse a rollback to the previous module. The command lists what clients lose, and
goes on. If a value would not return, the refusal prints the --accept for it.

During a migration, this command aborts it, unless the migration leads back to the previous module.
Name the active module to abort that one too.

Without an argument, it undoes the last deployment. If that is undone already, nothing happens.

In a service with partitions, this needs --partition. To go back in all of them, deploy the earlier
file.

Examples:
  quorate module rollback
  quorate module rollback 0.1.0";

#[derive(Debug, Args)]
pub(crate) struct ModuleRollbackArgs {
    /// Version, or first digits of the hash
    #[arg(value_name = "VERSION|HASH")]
    module: Option<String>,
    #[command(flatten)]
    activation: ActivationArgs,
}

pub(crate) async fn run(args: &ModuleRollbackArgs, options: &GlobalArgs) -> Result {
    let cluster = options.partition().await?;
    let settings = args.activation.settings(options)?;
    let dialog = TerminalDialog::new(options);
    let deployed = roll_back(&cluster, args.module.as_deref(), &settings, &dialog).await?;
    print_result(&deployed, format_deployed, options)
}
