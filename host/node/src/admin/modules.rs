//! `/v1/modules`: uploads modules, tries them out, activates them, and shows what they logged.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::body::Body;
use axum::extract::Path;
use axum::http::StatusCode;
use http_body_util::{BodyExt as _, LengthLimitError, Limited};
use quorate_admin_api::{
    ARGUMENT_BYTES_MAX, ActivatedModuleInfo, ActivationKindInfo, ActivationOptions, CheckReport,
    DryRunReport, ErrorCode, FailedActivationInfo, KeptModule, KeptReadiness, LineKind, LineLevel,
    Mode, ModuleActivation, ModuleLine, ModuleLines, ModuleMigration, ModuleOverview,
    UploadedModuleInfo, rfc3339,
};
use quorate_core::module::{Manifest, ModuleHash};
use quorate_core::query;
use quorate_core::records::{Activation, ActivationKind, MigrationPhase};
use quorate_core::state::{Fault, StateView};
use quorate_core::stored_modules;
use quorate_engine::{Diagnostic, LogLevel, export_name};
use quorate_schema::Schema;
use serde::Deserialize;
use tokio::sync::SemaphorePermit;

use super::error::{HttpError, Reply};
use super::request::{JsonBody, Params, page_limit, wait_time};
use super::state::{Admin, AdminState};
use crate::modules::{
    ActivationRequest, Error, FailedActivation, LogLine, LogSelection, ModuleManager, Quorum,
};
use crate::raft_group::RaftGroup;

/// Most log lines in one response.
const LINES_MAX: usize = 1000;
/// Time for a dry run to check the data, unless the request has `wait-ms`.
const CHECK_TIME_DEFAULT: Duration = Duration::from_secs(10);
/// The whole dry run must end before the server closes its connection, after six minutes.
const CHECK_TIME_MAX: Duration = Duration::from_secs(240);

pub(super) async fn overview(admin: Admin) -> Reply<ModuleOverview> {
    let group = admin.group()?;
    let view = group.state().view();
    let index = view.applied_index();
    let manager = group.modules().clone();
    let read = move || module_overview(index, &(view as Arc<dyn StateView>), &manager);
    Ok(Json(admin.driver.blocking(read).await?))
}

pub(super) async fn upload(admin: Admin, body: Body) -> Reply<UploadedModuleInfo> {
    let group = admin.group()?;
    let _permit = upload_permit(&admin)?;
    let code = module_bytes(group, body, 0).await?;
    let uploaded = group.modules().upload(code).await?;
    Ok(Json(UploadedModuleInfo {
        hash: uploaded.hash.to_string(),
        name: uploaded.manifest.name,
        version: uploaded.manifest.version,
        state_version: uploaded.manifest.state_version,
        chunks: uploaded.chunks,
        stored: uploaded.stored,
    }))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct DryRunParams {
    #[serde(default)]
    mode: Mode,
    /// Length of the argument, which follows the module in the body.
    #[serde(default)]
    argument_bytes: usize,
    /// Time for the check of the data.
    wait_ms: Option<u64>,
}

pub(super) async fn dry_run(
    admin: Admin,
    Params(params): Params<DryRunParams>,
    body: Body,
) -> Reply<DryRunReport> {
    let argument_bytes = params.argument_bytes;
    if argument_bytes > ARGUMENT_BYTES_MAX {
        return Err(argument_too_long());
    }
    let group = admin.group()?;
    let _permit = upload_permit(&admin)?;
    let mut code = module_bytes(group, body, argument_bytes).await?;
    let Some(code_bytes) = code.len().checked_sub(argument_bytes) else {
        let message = format!("the body is shorter than its argument of {argument_bytes} bytes");
        return Err(HttpError::invalid(message));
    };
    let argument = code.split_off(code_bytes);
    let check_time = params.wait_ms.map_or(CHECK_TIME_DEFAULT, Duration::from_millis);
    let check_time = check_time.min(CHECK_TIME_MAX);
    Ok(Json(group.modules().dry_run(code, params.mode, argument, check_time).await?))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct CheckParams {
    /// False leaves out the check of the data.
    data: Option<bool>,
}

pub(super) async fn check(
    admin: Admin,
    Path(hash): Path<String>,
    Params(params): Params<CheckParams>,
    JsonBody(options): JsonBody<ActivationOptions>,
) -> Reply<CheckReport> {
    let request = activation_request(&hash, &options)?;
    let checks_data = params.data != Some(false) && !options.skip_data_check;
    Ok(Json(admin.group()?.modules().check(&request, checks_data, &options.accept).await?))
}

fn activation_request(
    hash: &str,
    options: &ActivationOptions,
) -> Result<ActivationRequest, HttpError> {
    let argument = hex::decode(options.argument.as_deref().unwrap_or_default());
    let argument = argument.map_err(|_| HttpError::invalid("the argument is not hexadecimal"))?;
    if argument.len() > ARGUMENT_BYTES_MAX {
        return Err(argument_too_long());
    }
    Ok(ActivationRequest {
        hash: module_hash(hash)?,
        mode: options.mode,
        expected: options.expected.as_deref().map(module_hash).transpose()?,
        quorum: match (options.force, options.wait_on) {
            (true, false) => Quorum::Majority,
            (true, true) => Quorum::MajorityOnceCompiled,
            (false, _) => Quorum::All,
        },
        wait: wait_time(options.wait_ms),
        argument,
    })
}

pub(super) async fn activate(
    admin: Admin,
    Path(hash): Path<String>,
    JsonBody(options): JsonBody<ActivationOptions>,
) -> Reply<ActivatedModuleInfo> {
    let request = activation_request(&hash, &options)?;
    let modules = admin.group()?.modules();
    let activated = if options.skip_data_check {
        modules.activate(&request).await?
    } else {
        modules.check_and_activate(&request, &options.accept).await?
    };
    Ok(Json(ActivatedModuleInfo {
        hash: activated.hash.to_string(),
        index: activated.index,
        outcome: activated.outcome,
    }))
}

/// Returns the schema of a stored module, or of the module `active`.
pub(super) async fn schema(admin: Admin, Path(hash): Path<String>) -> Reply<serde_json::Value> {
    let view = admin.group()?.state().view();
    let module = if hash == "active" { None } else { Some(module_hash(&hash)?) };
    let schema = admin.driver.blocking(move || Schema::stored(&*view, module)).await?;
    let schema = schema.ok_or_else(|| {
        let message = "there is no module with a schema";
        HttpError::new(StatusCode::NOT_FOUND, ErrorCode::NoSchema, message)
            .hint("build it with `quorate module build`, and deploy it again")
    })?;
    Ok(Json(schema.document().clone()))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct LogParams {
    #[serde(default)]
    after: u64,
    #[serde(default)]
    since_us: u64,
    module: Option<String>,
    #[serde(default)]
    wait_ms: u64,
    limit: Option<usize>,
}

pub(super) async fn log(admin: Admin, Params(params): Params<LogParams>) -> Reply<ModuleLines> {
    let limit = page_limit(params.limit, LINES_MAX)?;
    let mut newest = admin.module_log.newest();
    let selection = LogSelection {
        // A restarted process counts from 1 again. A client that followed the old process gets
        // all lines of the new one.
        after: if params.after > *newest.borrow() { 0 } else { params.after },
        since_us: params.since_us,
        module: params.module.as_deref().map(module_hash).transpose()?,
        limit,
    };
    let timeout = admin.driver.sleep(wait_time(params.wait_ms));
    tokio::pin!(timeout);
    loop {
        let seen = *newest.borrow_and_update();
        let lines = admin.module_log.select(&selection);
        let is_over = !lines.is_empty()
            || tokio::select! {
                () = &mut timeout => true,
                changed = newest.changed() => changed.is_err(),
            };
        if is_over {
            let last = lines.last().map_or(0, |last| last.number);
            let is_full = lines.len() == limit;
            return Ok(Json(ModuleLines {
                node: admin.node,
                next: if is_full { last } else { seen.max(last).max(selection.after) },
                lines: lines.into_iter().map(log_line).collect(),
            }));
        }
    }
}

impl From<Error> for HttpError {
    fn from(error: Error) -> Self {
        let status = match error {
            Error::NotLeader(not_leader) => return not_leader.into(),
            Error::Fault(fault) => return fault.into(),
            Error::NotRunning => return Self::not_running(),
            Error::Busy | Error::NotReady(_) | Error::OutcomeUnknown => {
                StatusCode::SERVICE_UNAVAILABLE
            }
            Error::Rejected { .. } | Error::NodeRejects { .. } => StatusCode::UNPROCESSABLE_ENTITY,
            Error::Unknown(_) => StatusCode::NOT_FOUND,
            Error::NoRoom
            | Error::Incomplete(_)
            | Error::Superseded { .. }
            | Error::OtherName { .. }
            | Error::NotEmpty { .. }
            | Error::NoMigration { .. }
            | Error::DataUnreadable(_)
            | Error::LosesData(_)
            | Error::CheckUnfinished(_)
            | Error::Migrating
            | Error::MigrationAborted
            | Error::NotActivated(_) => StatusCode::CONFLICT,
        };
        let response = Self::of_module(status, &error);
        match error.hint() {
            Some(hint) => response.hint(hint),
            None => response,
        }
    }
}

fn module_hash(text: &str) -> Result<ModuleHash, HttpError> {
    let hash = hex::decode(text).ok().and_then(|bytes| bytes.try_into().ok()).map(ModuleHash);
    hash.ok_or_else(|| HttpError::invalid(format!("{text} is not the SHA-256 of a module")))
}

fn argument_too_long() -> HttpError {
    HttpError::invalid(format!("the argument is longer than {ARGUMENT_BYTES_MAX} bytes"))
}

/// Limits the modules that are in memory as a whole.
fn upload_permit(admin: &AdminState) -> Result<SemaphorePermit<'_>, HttpError> {
    admin.uploads.try_acquire().map_err(|_| Error::Busy.into())
}

/// Receives a module and `more` bytes behind it. Stops as soon as the module is too large.
async fn module_bytes(group: &RaftGroup, body: Body, more: usize) -> Result<Vec<u8>, HttpError> {
    let bytes_max = query::limits(&*group.state().view())?.module.module_bytes_max;
    let limit = usize::try_from(bytes_max).unwrap_or(usize::MAX);
    let body = Limited::new(body, limit.saturating_add(more)).collect().await;
    let body = body.map_err(|error| {
        if error.is::<LengthLimitError>() {
            let message = format!("the module is longer than {bytes_max} bytes (module-too-large)");
            HttpError::new(StatusCode::PAYLOAD_TOO_LARGE, ErrorCode::ModuleRejected, message)
        } else {
            HttpError::invalid(error)
        }
    })?;
    Ok(body.to_bytes().to_vec())
}

fn module_overview(
    index: u64,
    view: &Arc<dyn StateView>,
    manager: &ModuleManager,
) -> Result<ModuleOverview, Fault> {
    let state = &**view;
    let activations = stored_modules::activations(state)?;
    let modules = stored_modules::modules(state)?;
    let manifests: BTreeMap<ModuleHash, &Manifest> =
        activations.iter().map(|(_, activation)| (activation.hash, &activation.manifest)).collect();
    let kept = modules.iter().map(|(hash, record)| {
        let manifest = manifests.get(hash);
        let readiness = if record.present < record.total {
            KeptReadiness::Incomplete
        } else if manager.loader().is_ready(*hash) {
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
    });
    let history = activations.iter().map(|(index, activation)| {
        let is_kept = modules.iter().any(|(kept, _)| *kept == activation.hash);
        module_activation(*index, activation, is_kept)
    });
    let migration = query::migration(state)?.map(|migration| ModuleMigration {
        hash: migration.next.hash.to_string(),
        step: migration.number,
        undoing: migration.phase == MigrationPhase::Undoing,
        steps: manager
            .expected_steps(migration.next.hash)
            .filter(|_| migration.phase == MigrationPhase::Forward),
    });
    Ok(ModuleOverview {
        applied_index: index,
        active: query::active_module(state)?.map(|active| active.hash.to_string()),
        previous: stored_modules::previously_active_module(&activations)
            .map(|hash| hash.to_string()),
        migration,
        check: manager.check_progress(),
        background: manager.background_work(view)?,
        history: history.collect(),
        kept: kept.collect(),
        refused: manager
            .module_log()
            .failed_activations()
            .into_iter()
            .map(failed_activation)
            .collect(),
    })
}

fn module_activation(index: u64, activation: &Activation, kept: bool) -> ModuleActivation {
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

fn log_line(line: LogLine) -> ModuleLine {
    let common = ModuleLine {
        number: line.number,
        time: rfc3339(line.time_us),
        module: line.module.to_string(),
        entry: line.place.map(|place| format!("{}:{}", place.index, place.position)),
        ..ModuleLine::default()
    };
    match line.event {
        Diagnostic::Logged { level, text } => {
            ModuleLine { kind: LineKind::Log, level: Some(line_level(level)), text, ..common }
        }
        Diagnostic::HookFailed { text } => {
            ModuleLine { kind: LineKind::Log, level: Some(LineLevel::Error), text, ..common }
        }
        Diagnostic::LogLinesDropped { lines } => {
            ModuleLine { kind: LineKind::Dropped, text: lines.to_string(), ..common }
        }
        Diagnostic::Panicked { message, file, line } => ModuleLine {
            kind: LineKind::Panic,
            text: message,
            file: Some(file),
            line: Some(line),
            ..common
        },
        Diagnostic::Trapped { trap, export, backtrace, fuel } => ModuleLine {
            kind: LineKind::Trap,
            text: trap.slug().to_owned(),
            export: Some(export_name(export).to_owned()),
            backtrace,
            fuel: fuel.map(|fuel| fuel.used),
            fuel_max: fuel.map(|fuel| fuel.max),
            ..common
        },
    }
}

fn line_level(level: LogLevel) -> LineLevel {
    match level {
        LogLevel::Error => LineLevel::Error,
        LogLevel::Warn => LineLevel::Warn,
        LogLevel::Info => LineLevel::Info,
        LogLevel::Debug => LineLevel::Debug,
        LogLevel::Trace => LineLevel::Trace,
    }
}
