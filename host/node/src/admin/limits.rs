//! `/v1/limits`: shows and changes the replicated limits, such as `sessions-max`, which are the same on all nodes.

use axum::Json;
use axum::http::StatusCode;
use quorate_admin_api::{ErrorCode, LimitChanges, LimitsInfo};
use quorate_core::entry::Operation;
use quorate_core::limits::InvalidLimits;
use quorate_core::query;
use quorate_core::result::{OperationResult, Refusal};
use quorate_raft::ProposeError;

use super::error::{HttpError, Reply};
use super::request::JsonBody;
use super::state::Admin;
use crate::compat;
use crate::raft_group::RaftGroup;

pub(super) async fn show(admin: Admin) -> Reply<LimitsInfo> {
    let group = admin.group()?;
    let view = group.state().view();
    let index = view.applied_index();
    let limits = admin.driver.blocking(move || query::limits(&*view)).await?;
    Ok(Json(LimitsInfo::new(index, &limits)))
}

pub(super) async fn set(
    admin: Admin,
    JsonBody(changes): JsonBody<LimitChanges>,
) -> Reply<LimitsInfo> {
    if changes.set.is_empty() {
        return Err(HttpError::invalid("name at least one limit to set"));
    }
    Ok(Json(admin.group()?.set_limits(changes).await?))
}

impl RaftGroup {
    /// Sets limits and returns all of them. Changes run one at a time, each on top of the one
    /// before, so that none undoes another. Not cancel-safe: the limits may still be set.
    pub async fn set_limits(&self, changes: LimitChanges) -> Result<LimitsInfo, HttpError> {
        let _guard = self.setting_limits.lock().await;
        // Only a confirmed leader whose data agrees with the majority is sure to have the current limits.
        let data_may_differ = self.apply_status().consistency_checks().forbids_serving();
        if data_may_differ || self.consensus().read_index().await.is_err() {
            return Err(self.consensus().not_leader().into());
        }
        self.modules().refuse_during_split()?;
        let view = self.state().view();
        let mut limits = self.node.driver.blocking(move || query::limits(&*view)).await?;
        // Release 0.1.0 allowed more memory than an instance of a module can get. Lower such a value before the limits
        // are checked.
        limits.module.memory_bytes_max = compat::usable_memory(limits.module.memory_bytes_max);
        for (name, value) in &changes.set {
            limits.set(name, *value)?;
        }
        limits.check()?;
        let operation = Operation::SetLimits(limits.clone());
        let applied = self.consensus().propose_operation(operation).await;
        let applied = applied.map_err(|error| match error {
            ProposeError::NotLeader | ProposeError::Level { .. } => {
                self.consensus().not_leader().into()
            }
            ProposeError::Discarded | ProposeError::Stopped(_) => outcome_unknown(),
        })?;
        match applied.results.first() {
            Some(OperationResult::Done) => {
                tracing::info!(index = applied.index, ?limits, "the limits have changed");
                Ok(LimitsInfo::new(applied.index, &limits))
            }
            // Applying new limits checks the active module against them.
            Some(OperationResult::NotActivated(why)) => {
                let why = why.explain("the module");
                let message = format!("the active module does not meet these limits: {why}");
                Err(HttpError::conflict(ErrorCode::LimitsRefused, message)
                    .hint("activate a module that meets them first"))
            }
            Some(OperationResult::Refused(Refusal::Migrating)) => {
                let message = "the module's data is being migrated";
                Err(HttpError::unavailable(ErrorCode::Migrating, message)
                    .hint("try again when the migration has ended"))
            }
            _ => Err(outcome_unknown()),
        }
    }
}

fn outcome_unknown() -> HttpError {
    let message = "the leader changed, so the limits may or may not be set";
    HttpError::unavailable(ErrorCode::OutcomeUnknown, message)
        .hint("look at the limits; setting them again does no harm")
}

impl From<InvalidLimits> for HttpError {
    fn from(error: InvalidLimits) -> Self {
        match error {
            InvalidLimits::Unknown { .. } => {
                Self::new(StatusCode::BAD_REQUEST, ErrorCode::LimitUnknown, error)
                    .hint("`quorate limits show` lists them")
            }
            _ => Self::new(StatusCode::BAD_REQUEST, ErrorCode::LimitInvalid, error),
        }
    }
}
