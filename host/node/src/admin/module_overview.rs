//! `GET /v1/modules`: shows the active module, the stored ones, past activations, and the work that is under way.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Json;
use quorate_admin_api::{
    FailedActivationInfo, KeptModule, KeptReadiness, ModuleMigration, ModuleOverview,
};
use quorate_core::module::{Manifest, ModuleHash};
use quorate_core::records::{Migration, MigrationPhase, ModuleRecord};
use quorate_core::state::{Fault, StateView};
use quorate_core::{query, stored_modules};
use quorate_deployment::{FailedActivation, ModuleManager, past_activations};

use super::error::Reply;
use super::module_log::log_line;
use super::state::Admin;

pub(super) async fn show(admin: Admin) -> Reply<ModuleOverview> {
    let group = admin.group()?;
    let view = group.state().view();
    let applied_index = view.applied_index();
    let manager = group.modules().clone();
    let read = move || read_overview(applied_index, &(view as Arc<dyn StateView>), &manager);
    Ok(Json(admin.driver.blocking(read).await?))
}

/// Reads from the disk, so call it on a blocking thread.
fn read_overview(
    applied_index: u64,
    view: &Arc<dyn StateView>,
    manager: &ModuleManager,
) -> Result<ModuleOverview, Fault> {
    let state = &**view;
    let activations = stored_modules::activations(state)?;
    let stored = stored_modules::modules(state)?;

    // A *manifest* has the name and the versions of a module. The state has one only for the modules that were active
    // at some time.
    let manifests: BTreeMap<ModuleHash, &Manifest> =
        activations.iter().map(|(_, activation)| (activation.hash, &activation.manifest)).collect();
    let kept = stored
        .iter()
        .map(|(hash, record)| kept_module(*hash, record, manifests.get(hash).copied(), manager));
    let migration = query::migration(state)?;
    let failed_activations = manager.module_log().failed_activations();
    Ok(ModuleOverview {
        applied_index,
        migration: migration.map(|migration| module_migration(&migration, manager)),
        check: manager.check_progress(),
        background: manager.background_work(view)?,
        kept: kept.collect(),
        refused: failed_activations.into_iter().map(failed_activation).collect(),
        ..past_activations(state)?
    })
}

fn kept_module(
    hash: ModuleHash,
    record: &ModuleRecord,
    manifest: Option<&Manifest>,
    manager: &ModuleManager,
) -> KeptModule {
    // A module is uploaded in chunks, of which `present` have arrived.
    let readiness = if record.present < record.total {
        KeptReadiness::Incomplete
    } else if manager.loader().is_ready(hash) {
        KeptReadiness::Ready
    } else {
        KeptReadiness::LoadedWhenNeeded
    };
    KeptModule {
        hash: hash.to_string(),
        name: manifest.map(|manifest| manifest.name.clone()),
        version: manifest.map(|manifest| manifest.version.clone()),
        state_version: manifest.map(|manifest| manifest.state_version),
        bytes: record.bytes,
        chunks: record.present,
        chunks_total: record.total,
        readiness,
    }
}

fn module_migration(migration: &Migration, manager: &ModuleManager) -> ModuleMigration {
    let hash = migration.next.hash;
    // The expected number of steps comes from a trial run of the migration before the activation. It says nothing about
    // the steps that undo a failed migration.
    let is_forward = migration.phase == MigrationPhase::Forward;
    ModuleMigration {
        hash: hash.to_string(),
        step: migration.number,
        undoing: migration.phase == MigrationPhase::Undoing,
        steps: if is_forward { manager.expected_steps(hash) } else { None },
    }
}

fn failed_activation(failed: FailedActivation) -> FailedActivationInfo {
    FailedActivationInfo {
        index: failed.index,
        hash: failed.module.to_string(),
        code: failed.code.to_owned(),
        message: failed.message,
        lines: failed.lines.into_iter().map(log_line).collect(),
    }
}
