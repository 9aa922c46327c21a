//! Chooses an earlier module, and activates it again. Its code is still in the cluster, so nothing is uploaded.

use quorate_admin_api::{Mode, ModuleActivation, ModuleOverview};

use super::deployer::{Deployer, StoredModule};
use super::dialog::Dialog;
use super::lookup::{find_module, unknown_module};
use super::{ActivationSettings, DeployedModule};
use crate::{CliError, Cluster, Result};

/// Activates the module that `wanted` names by its version or hash, or else undoes the last deployment.
pub async fn roll_back(
    cluster: &Cluster,
    wanted: Option<&str>,
    settings: &ActivationSettings,
    dialog: &dyn Dialog,
) -> Result<DeployedModule> {
    let mut deployer = Deployer::new(cluster, settings, dialog);
    let before = &deployer.overview().await?;
    let hash = match wanted {
        Some(wanted) => choose_named(before, wanted)?,
        None => choose_previous(before)?,
    };
    let Some(activation) = before.history.iter().find(|activation| activation.hash == hash) else {
        let text = format!("module {hash} was never active");
        return Err(unknown_module(text).hint("use `quorate module deploy`"));
    };
    let module = StoredModule {
        name: activation.name.clone(),
        version: activation.version.clone(),
        state_version: activation.state_version,
        hash,
        chunks_sent: None,
    };
    deployer.activate(module, settings.options(Mode::Upgrade, before)).await
}

/// Returns the hash of the module that a rollback without an argument activates.
fn choose_previous(overview: &ModuleOverview) -> Result<String> {
    let target = overview.before_last_deployment();
    if let (Some(migration), Some(active)) = (overview.abortable_migration(), &overview.active) {
        // The repetition of an interrupted rollback waits for its migration. Activating the active module aborts it.
        let is_rollback = target == Some(migration.hash.as_str());
        return Ok(if is_rollback { migration.hash.clone() } else { active.clone() });
    }
    if let Some(target) = target {
        return Ok(target.to_owned());
    }
    if overview.previous.is_none() {
        return Err(unknown_module("no other module was active before"));
    }
    // The interrupted rollback has activated its module, and its migration is cleaning up.
    if let Some(migration) = &overview.migration {
        return Ok(migration.hash.clone());
    }
    // This may be the repetition of a rollback whose answer was lost, so it must not go further.
    let text = "the last deployment is rolled back already, so nothing was changed";
    Err(ask_for_hash(text, overview, |_| true))
}

/// Returns the hash of the module that the user has named.
fn choose_named(overview: &ModuleOverview, wanted: &str) -> Result<String> {
    let hash = find_module(overview, wanted)?;
    let has_wanted_version = |activation: &ModuleActivation| activation.version == wanted;
    let has_other_builds = overview
        .history
        .iter()
        .any(|activation| has_wanted_version(activation) && activation.hash != hash);
    // If the rollback would change nothing, the user probably means a different build with the same version.
    let changes_nothing =
        overview.active.as_ref() == Some(&hash) && overview.abortable_migration().is_none();
    if has_other_builds && changes_nothing {
        let text = format!("the active module has the version {wanted}, and so do other builds");
        return Err(ask_for_hash(&text, overview, has_wanted_version));
    }
    Ok(hash)
}

/// Returns an error that lists the candidates for a rollback, newest first. It leaves out the active module, and
/// modules whose code is gone.
fn ask_for_hash(
    reason: &str,
    overview: &ModuleOverview,
    is_candidate: impl Fn(&ModuleActivation) -> bool,
) -> CliError {
    let mut text = reason.to_owned();
    let mut listed = Vec::new();
    for activation in overview.history.iter().rev() {
        let ModuleActivation { hash, name, version, time, .. } = activation;
        let is_active = overview.active.as_ref() == Some(hash);
        if activation.kept && is_candidate(activation) && !is_active && !listed.contains(&hash) {
            listed.push(hash);
            text += &format!("\n  {hash:.12}  {name} {version}, last activated {time}");
        }
    }
    unknown_module(text).hint("name the module that you want: `quorate module rollback HASH`")
}

/// In `rolled_back()`, the history is 0.1.0, 0.2.0 (hash `abab…`), 0.3.0 (`cdcd…`), and a rollback to 0.2.0.
#[cfg(test)]
mod tests {
    use quorate_admin_api::ModuleMigration;

    use super::*;
    use crate::deployment::lookup::tests::rolled_back;

    #[test]
    fn second_rollback_does_not_go_forward() {
        let refused = choose_previous(&rolled_back()).unwrap_err();
        assert!(refused.message().contains("kv 0.3.0"), "{}", refused.message());
        assert_eq!(choose_named(&rolled_back(), "0.3.0").unwrap(), "cd".repeat(32));

        // The first rollback, from 0.3.0 to 0.2.0, is allowed.
        let mut before_rollback = rolled_back();
        before_rollback.history.pop();
        std::mem::swap(&mut before_rollback.active, &mut before_rollback.previous);
        assert_eq!(choose_previous(&before_rollback).unwrap(), "ab".repeat(32));
    }

    #[test]
    fn repeated_rollback_joins_its_migration_and_aborts_any_other() {
        let migration_to = |hash: &str| {
            Some(ModuleMigration { hash: hash.repeat(32), step: 3, undoing: false, steps: None })
        };
        let mut overview = rolled_back();
        // 0.3.0, the previous module, is being deployed again.
        overview.migration = migration_to("cd");
        assert_eq!(choose_previous(&overview).unwrap(), "ab".repeat(32));
        // The rollback to 0.2.0 is in its last steps.
        overview.migration = migration_to("ab");
        assert_eq!(choose_previous(&overview).unwrap(), "ab".repeat(32));

        // 0.3.0 is active.
        overview.history.pop();
        std::mem::swap(&mut overview.active, &mut overview.previous);
        overview.migration = migration_to("ef");
        assert_eq!(choose_previous(&overview).unwrap(), "cd".repeat(32));
        overview.migration = migration_to("ab");
        assert_eq!(choose_previous(&overview).unwrap(), "ab".repeat(32));
    }

    #[test]
    fn rollback_during_the_last_steps_of_a_migration_leaves_its_module() {
        // 0.3.0 has just become active.
        let mut overview = rolled_back();
        overview.history.pop();
        std::mem::swap(&mut overview.active, &mut overview.previous);
        let hash = "cd".repeat(32);
        overview.migration = Some(ModuleMigration { hash, step: 9, undoing: false, steps: None });
        assert_eq!(choose_previous(&overview).unwrap(), "ab".repeat(32));
    }

    #[test]
    fn version_of_the_active_module_and_of_another_build_asks_for_a_hash() {
        let mut overview = rolled_back();
        assert_eq!(choose_named(&overview, "0.2.0").unwrap(), "ab".repeat(32));
        // Give the module `cdcd…` the version of the active one.
        overview.history[2].version = "0.2.0".to_owned();
        let refused = choose_named(&overview, "0.2.0").unwrap_err();
        assert!(refused.message().contains("cdcdcdcd"), "{}", refused.message());
    }
}
