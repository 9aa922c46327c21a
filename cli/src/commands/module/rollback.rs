//! `quorate module rollback`: activates an earlier module again.

use clap::Args;
use quorate_admin_api::Mode;

use super::lookup::find_module;
use crate::client::deployment::{ActivationArgs, DeployOutput, Deployment};
use crate::error::{CliError, Result, Slug};
use crate::exit_code::Exit;
use crate::options::GlobalArgs;
use crate::terminal::output::print_result;

pub(crate) const HELP: &str = "\
If both modules have the same state version, the data stays as it is. Otherwise one of them must be
able to migrate the data back. During a migration, this command aborts the migration.

In a service with partitions, this needs --partition. To go back in all of them, deploy the earlier file.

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
    let mut deployment = Deployment::new(&args.activation, options)?;
    let before = deployment.overview().await?;
    let unknown = |text: String| CliError::new(Exit::REFUSED, Slug::ModuleUnknown, text);
    let hash = match &args.module {
        Some(module) => find_module(&before, module)?,
        None => {
            // During a migration, activating the active module aborts the migration.
            let is_migrating = before.migration.is_some();
            let target = if is_migrating { &before.active } else { &before.previous };
            target.clone().ok_or_else(|| unknown("no other module was active before".to_owned()))?
        }
    };
    let target = before.history.iter().find(|activation| activation.hash == hash);
    let target = target.ok_or_else(|| {
        unknown(format!("module {hash} was never active")).hint("use `quorate module deploy`")
    })?;
    let output = DeployOutput {
        name: target.name.clone(),
        version: target.version.clone(),
        state_version: target.state_version,
        hash,
        ..DeployOutput::default()
    };
    let output = deployment.activate(Mode::Upgrade, before.active, output).await?;
    print_result(&output, DeployOutput::text, options)
}
