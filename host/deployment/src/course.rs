//! Says whether an activation goes forward or back. The rules differ, so that going back is never harder.

use quorate_admin_api::{ActivationKindInfo, ModuleActivation, ModuleOverview, rfc3339};
use quorate_core::module::ModuleHash;
use quorate_core::records::{Activation, ActivationKind};
use quorate_core::state::{Fault, StateView};
use quorate_core::{query, stored_modules};

/// An activation in relation to the earlier ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Course {
    pub(crate) direction: Direction,
    /// A rollback has undone the module, and it has not been active since.
    pub(crate) is_withdrawn: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Direction {
    /// A deployment, which a rollback can undo.
    Forward,
    /// The rollback of the last deployment. Only the data can refuse it.
    Undo,
    /// A rollback to any other earlier module. Clients may have relied on the later ones for long.
    Earlier,
}

impl Course {
    /// Without `is_deployment`, a return to an earlier module is a rollback.
    pub(crate) fn of(
        state: &dyn StateView,
        hash: ModuleHash,
        is_deployment: bool,
    ) -> Result<Self, Fault> {
        let past = past_activations(state)?;
        let hash = hash.to_string();
        let direction = if is_deployment {
            Direction::Forward
        } else if past.before_last_deployment() == Some(hash.as_str()) {
            Direction::Undo
        } else if past.history.iter().any(|activation| activation.hash == hash) {
            Direction::Earlier
        } else {
            Direction::Forward
        };
        let is_withdrawn = direction != Direction::Undo && past.withdrawn.contains(&hash);
        Ok(Self { direction, is_withdrawn })
    }
}

/// Returns an overview that has only the active module, the previous one, the history and the withdrawn modules.
pub fn past_activations(state: &dyn StateView) -> Result<ModuleOverview, Fault> {
    let activations = stored_modules::activations(state)?;
    let mut overview = ModuleOverview {
        active: query::active_module(state)?.map(|active| active.hash.to_string()),
        previous: stored_modules::previously_active_module(&activations)
            .map(|hash| hash.to_string()),
        ..ModuleOverview::default()
    };
    for (index, activation) in &activations {
        let is_stored = stored_modules::module(state, activation.hash)?.is_some();
        let by = stored_modules::deployer(state, *index)?;
        let is_marked = stored_modules::has_deployment_mark(state, *index)?;
        overview.history.push(ModuleActivation {
            rollback: if is_marked { Some(false) } else { None },
            ..module_activation(*index, activation, is_stored, by)
        });
    }
    overview.find_rollbacks();
    Ok(overview)
}

/// `index` is the log entry of the activation. `kept` says whether the cluster still stores the module's code.
fn module_activation(
    index: u64,
    activation: &Activation,
    kept: bool,
    by: Option<String>,
) -> ModuleActivation {
    let activation_kind = match activation.kind {
        ActivationKind::Install => ActivationKindInfo::Install,
        ActivationKind::Change => ActivationKindInfo::Change,
        ActivationKind::Reinstall => ActivationKindInfo::Reinstall,
    };
    ModuleActivation {
        index,
        time: rfc3339(activation.time_us),
        hash: activation.hash.to_string(),
        name: activation.manifest.name.clone(),
        version: activation.manifest.version.clone(),
        state_version: activation.manifest.state_version,
        activation_kind,
        replaced: activation.replaced.map(|hash| hash.to_string()),
        kept,
        by,
        rollback: None,
    }
}
