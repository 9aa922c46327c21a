//! Chooses an earlier module, and activates it again. Its code is still in the cluster, so nothing is uploaded.

use quorate_admin_api::{Mode, ModuleActivation, ModuleOverview};

use super::deployer::{Deployer, StoredModule};
use super::dialog::Dialog;
use super::lookup::{find_module, unknown_module};
use super::{ActivationSettings, DeployedModule};
use crate::{CliError, Cluster, Result};

/// Activates the module that `wanted` names by its version or hash, or else the previous module.
pub async fn roll_back(
    cluster: &Cluster,
    wanted: Option<&str>,
    settings: &ActivationSettings,
    dialog: &dyn Dialog,
) -> Result<DeployedModule> {
    let mut deployer = Deployer::new(cluster, settings, dialog);
    let before = deployer.overview().await?;
    let hash = match wanted {
        Some(wanted) => choose_named(&before, wanted)?,
        None => choose_previous(&before)?,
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
    deployer.activate(module, Mode::Upgrade, before.active).await
}

/// Returns the hash of the module that a rollback without an argument activates.
fn choose_previous(overview: &ModuleOverview) -> Result<String> {
    // Suppose that v1 and v2 were deployed, and v2 was rolled back. Now the previous module is v2, but a second
    // rollback must not bring it back. So refuse a target that first became active later than the active module.
    // `None`, for a module that is not in the history, compares as the oldest.
    let previous_since = first_activation(overview, overview.previous.as_ref());
    let is_previous_newer = previous_since > first_activation(overview, overview.active.as_ref());
    if let (Some(migration), Some(active)) = (overview.abortable_migration(), &overview.active) {
        // The repetition of an interrupted rollback waits for its migration. Activating the active module aborts it.
        let is_rollback = overview.previous.as_ref() == Some(&migration.hash) && !is_previous_newer;
        return Ok(if is_rollback { migration.hash.clone() } else { active.clone() });
    }
    let Some(previous) = &overview.previous else {
        return Err(unknown_module("no other module was active before"));
    };
    if is_previous_newer {
        // The interrupted rollback has activated its module, and its migration is cleaning up.
        if let Some(migration) = &overview.migration {
            return Ok(migration.hash.clone());
        }
        let text = "the previous module is newer than the active one, so nothing was changed";
        let any_module = |_: &ModuleActivation| true;
        return Err(ask_for_hash(text, overview, any_module));
    }
    Ok(previous.clone())
}

/// Returns the position in the history at which a module became active for the first time.
fn first_activation(overview: &ModuleOverview, hash: Option<&String>) -> Option<usize> {
    let hash = hash?;
    overview.history.iter().position(|activation| activation.hash == *hash)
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
