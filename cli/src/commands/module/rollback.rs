//! `quorate module rollback`: activates an earlier module again.

use clap::Args;
use quorate_admin_api::{Mode, ModuleActivation, ModuleOverview};

use super::lookup::find_module;
use crate::client::deployment::{ActivationArgs, DeployOutput, Deployment};
use crate::error::{CliError, Result, Slug};
use crate::exit_code::Exit;
use crate::options::GlobalArgs;
use crate::terminal::output::{print_result, short_hash};

pub(crate) const HELP: &str = "\
If both modules have the same state version, the data stays as it is. Otherwise one of them must be
able to migrate the data back. During a migration, this command aborts the migration.

Without an argument, it never goes forward to a module that an earlier rollback has withdrawn.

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
    let hash = choose(&before, args.module.as_deref())?;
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

/// Returns the hash of the module to go back to.
fn choose(overview: &ModuleOverview, module: Option<&str>) -> Result<String> {
    let is_migrating = overview.migration.is_some();
    let Some(module) = module else {
        // During a migration, activating the active module aborts the migration.
        let target = if is_migrating { &overview.active } else { &overview.previous };
        let target = target
            .clone()
            .ok_or_else(|| unknown("no other module was active before".to_owned()))?;
        let first_activation =
            |hash: Option<&String>| overview.history.iter().position(|it| Some(&it.hash) == hash);
        if first_activation(Some(&target)) > first_activation(overview.active.as_ref()) {
            let text = "the previous module is newer than the active one, so nothing was changed";
            return Err(with_candidates(text, overview, |_| true));
        }
        return Ok(target);
    };
    let hash = find_module(overview, module)?;
    let is_meant = |activation: &ModuleActivation| activation.version == module;
    let has_other_builds = overview.history.iter().any(|it| is_meant(it) && it.hash != hash);
    if has_other_builds && !is_migrating && overview.active.as_ref() == Some(&hash) {
        let text = format!("the active module has the version {module}, and so have others");
        return Err(with_candidates(&text, overview, is_meant));
    }
    Ok(hash)
}

fn with_candidates(
    text: &str,
    overview: &ModuleOverview,
    is_meant: impl Fn(&ModuleActivation) -> bool,
) -> CliError {
    let mut text = text.to_owned();
    let mut listed = Vec::from_iter(&overview.active);
    for activation in overview.history.iter().rev().filter(|it| it.kept && is_meant(it)) {
        let ModuleActivation { hash, name, version, time, .. } = activation;
        if !listed.contains(&hash) {
            listed.push(hash);
            text += &format!("\n  {}  {name} {version}, last activated {time}", short_hash(hash));
        }
    }
    unknown(text).hint("name the module that you want: `quorate module rollback HASH`")
}

fn unknown(text: String) -> CliError {
    CliError::new(Exit::REFUSED, Slug::ModuleUnknown, text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::module::lookup::tests::overview;

    /// The history is 0.1.0, 0.2.0, 0.3.0, and a rollback to 0.2.0.
    fn rolled_back() -> ModuleOverview {
        ModuleOverview { migration: None, ..overview() }
    }

    #[test]
    fn second_rollback_does_not_go_forward() {
        let refused = choose(&rolled_back(), None).unwrap_err();
        assert!(refused.message().contains("kv 0.3.0"), "{}", refused.message());
        assert_eq!(choose(&rolled_back(), Some("0.3.0")).unwrap(), "cd".repeat(32));

        let mut before_it = rolled_back();
        before_it.history.pop();
        std::mem::swap(&mut before_it.active, &mut before_it.previous);
        assert_eq!(choose(&before_it, None).unwrap(), "ab".repeat(32));
    }

    #[test]
    fn version_of_the_active_module_and_of_another_build_asks_for_a_hash() {
        let mut overview = rolled_back();
        assert_eq!(choose(&overview, Some("0.2.0")).unwrap(), "ab".repeat(32));
        overview.history[2].version = "0.2.0".to_owned();
        let refused = choose(&overview, Some("0.2.0")).unwrap_err();
        assert!(refused.message().contains("cdcdcdcd"), "{}", refused.message());
    }
}
