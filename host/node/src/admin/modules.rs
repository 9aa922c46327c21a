//! `/v1/modules`: uploads modules, tries them out and activates them.
//!
//! The handlers only translate between HTTP and [`quorate_deployment::ModuleManager`], which does the work.

use std::time::Duration;

use axum::body::Body;
use axum::extract::Path;
use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use axum::{Extension, Json};
use http_body_util::{BodyExt as _, LengthLimitError, Limited};
use quorate_admin_api::{
    ARGUMENT_BYTES_MAX, ActivatedModuleInfo, ActivationOptions, ActivationOutcome, CheckReport,
    DryRunReport, ErrorCode, Mode, UploadedModuleInfo,
};
use quorate_core::module::ModuleHash;
use quorate_core::query;
use quorate_deployment::{ActivationRequest, Error, Quorum, Terms};
use quorate_schema::Schema;
use serde::Deserialize;
use tokio::sync::SemaphorePermit;

use super::access::Operator;
use super::error::{HttpError, Reply};
use super::request::{JsonBody, Params, wait_time};
use super::state::{Admin, AdminState};
use crate::raft_group::RaftGroup;

/// Time for a dry run to check the data, and again to compare calls, unless the request has `wait-ms`.
const CHECK_TIME_DEFAULT: Duration = Duration::from_secs(30);
/// The whole dry run must end before the server closes its connection, after six minutes.
const CHECK_TIME_MAX: Duration = Duration::from_secs(240);

pub(super) async fn upload(admin: Admin, body: Body) -> Reply<UploadedModuleInfo> {
    let group = admin.group()?;
    let _permit = upload_permit(&admin)?;
    // Only the body of a dry run has an argument after the module.
    let argument_bytes = 0;
    let code = module_bytes(group, body, argument_bytes).await?;
    let code = group.require_level_for(code).await?;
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
    /// Length of the argument for the module's `init` or `migrate`. The argument follows the module in the body.
    #[serde(default)]
    argument_bytes: usize,
    /// Time for the check of the data.
    wait_ms: Option<u64>,
    max_pause_ms: Option<u64>,
    #[serde(default)]
    deployment: bool,
}

/// Tries the module in the body on a copy of the data, and reports the result. Stores and activates nothing.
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
    let code = group.require_level_for(code).await?;
    let check_time = params.wait_ms.map_or(CHECK_TIME_DEFAULT, Duration::from_millis);
    let check_time = check_time.min(CHECK_TIME_MAX);
    let terms = Terms {
        pause_max: params.max_pause_ms.map(Duration::from_millis),
        is_deployment: params.deployment,
        ..Terms::default()
    };
    Ok(Json(group.modules().dry_run(code, params.mode, argument, check_time, terms).await?))
}

/// Gives the verdict on a stored module. Changes nothing.
pub(super) async fn check(
    admin: Admin,
    Path(hash): Path<String>,
    JsonBody(options): JsonBody<ActivationOptions>,
) -> Reply<CheckReport> {
    let request = activation_request(&hash, &options)?;
    Ok(Json(admin.group()?.modules().check(&request).await?))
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
        // The mode says whether the existing data is kept, deleted, or must be empty.
        mode: options.mode,
        // If this is set, nothing is activated unless it names the module that is active now.
        expected: options.expected.as_deref().map(module_hash).transpose()?,
        quorum: if options.force && !options.wait_on {
            Quorum::Majority
        } else {
            Quorum::MajorityOnceCompiled
        },
        wait: wait_time(options.wait_ms),
        argument,
        terms: Terms {
            accepted: options.accept.clone(),
            pause_max: options.max_pause_ms.map(Duration::from_millis),
            is_deployment: options.deployment,
            skips_data_check: options.skip_data_check,
        },
    })
}

pub(super) async fn activate(
    admin: Admin,
    Extension(operator): Extension<Operator>,
    Path(hash): Path<String>,
    JsonBody(options): JsonBody<ActivationOptions>,
) -> Reply<ActivatedModuleInfo> {
    let request = activation_request(&hash, &options)?;
    let modules = admin.group()?.modules();
    let activated = modules.check_and_activate(&request).await?;
    // After a leader change, the repeated request finds its module active, and may still have to mark it.
    if options.deployment && request.expected != Some(activated.hash) {
        modules.mark_deployment(activated.hash).await;
    }
    if activated.outcome == ActivationOutcome::Activated
        && let Some(name) = operator.authenticated_name()
    {
        modules.name_deployer(activated.hash, name).await;
    }
    Ok(Json(ActivatedModuleInfo {
        hash: activated.hash.to_string(),
        index: activated.index,
        outcome: activated.outcome,
        warnings: activated.warnings,
    }))
}

/// Returns the schema of a stored module. The word `active` instead of a hash stands for the active module.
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

/// Returns a stored module as its file, so that a split can give it to a new partition.
pub(super) async fn code(
    admin: Admin,
    Path(hash): Path<String>,
) -> Result<impl IntoResponse, HttpError> {
    let hash = module_hash(&hash)?;
    // Accept no stale data: `current_group` first waits until this node has caught up with the leader.
    let stale = false;
    let code = admin.current_group(stale).await?.modules().code(hash).await?;
    Ok(([(header::CONTENT_TYPE, "application/wasm")], code))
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
            | Error::ReinstallOfActive
            | Error::NoMigration { .. }
            | Error::DataUnreadable(_)
            | Error::Objections(_)
            | Error::CheckUnfinished(_)
            | Error::Migrating
            | Error::OtherArgument
            | Error::Splitting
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

pub(super) fn module_hash(text: &str) -> Result<ModuleHash, HttpError> {
    let hash = hex::decode(text).ok().and_then(|bytes| bytes.try_into().ok()).map(ModuleHash);
    hash.ok_or_else(|| HttpError::invalid(format!("{text} is not the SHA-256 of a module")))
}

fn argument_too_long() -> HttpError {
    HttpError::invalid(format!("the argument is longer than {ARGUMENT_BYTES_MAX} bytes"))
}

/// Limits the number of uploads at a time, because each one holds a whole module in memory.
fn upload_permit(admin: &AdminState) -> Result<SemaphorePermit<'_>, HttpError> {
    admin.uploads.try_acquire().map_err(|_| Error::Busy.into())
}

/// Receives a module, and an argument of `argument_bytes` after it. Stops as soon as the module is too large.
async fn module_bytes(
    group: &RaftGroup,
    body: Body,
    argument_bytes: usize,
) -> Result<Vec<u8>, HttpError> {
    let bytes_max = query::limits(&*group.state().view())?.module.module_bytes_max;
    let limit = usize::try_from(bytes_max).unwrap_or(usize::MAX);
    let body = Limited::new(body, limit.saturating_add(argument_bytes)).collect().await;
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
