//! `/v1/split`: shows the split of this cluster, and proposes its operations.
//!
//! A split doubles the partitions of a service ([`quorate_core::split`]). `quorate service split` chooses each
//! operation, and carries the data in *parcels* from a running cluster, the *source*, to a new one, the *target*. `core`
//! ignores an operation that is repeated or late, so any request may be sent again.

use std::fmt;
use std::sync::Arc;

use axum::body::Bytes;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use axum::{Extension, Json};
use quorate_admin_api::{ErrorCode, PlanInfo, SplitInfo, SplitReply, SplitRequest, read_split_id};
use quorate_core::entry::Operation;
use quorate_core::query;
use quorate_core::result::{OperationResult, Refusal};
use quorate_core::split::{
    self, PARCEL_BYTES_MAX, SplitAction, SplitOperation, SplitPlan, SplitStatus,
};
use quorate_core::state::StateView;
use quorate_gateway::ProposalRefused;
use serde::Deserialize;
use serde_json::{Value, json};

use super::audit::AuditedAction;
use super::error::{HttpError, Reply};
use super::request::{Freshness, JsonBody, Params};
use super::state::{Admin, AdminState};
use crate::raft_group::RaftGroup;

pub(super) const PARCEL_PATH: &str = "/v1/split/parcel";

/// Returns the status of the split. Unless the request has `stale`, first waits until the data of this node is current.
pub(super) async fn show(
    admin: Admin,
    Params(Freshness { stale }): Params<Freshness>,
) -> Reply<SplitInfo> {
    Ok(Json(split_info(admin.current_group(stale).await?).await?))
}

async fn split_info(group: &RaftGroup) -> Result<SplitInfo, HttpError> {
    let status = group.split_status().await?;
    // Levels only rise, so no parcel of this status comes from a higher one.
    let level = query::levels(&*group.state().view())?.core;
    Ok(SplitInfo { level: Some(level), ..SplitInfo::from(&status) })
}

/// Fails if this cluster could not begin the split. Changes nothing.
pub(super) async fn check(admin: Admin, JsonBody(plan): JsonBody<PlanInfo>) -> Reply<Value> {
    let plan = plan.to_plan().map_err(HttpError::invalid)?;
    admin.group()?.check_split(plan).await?;
    Ok(Json(json!({})))
}

/// Proposes one operation of the split. The response carries the name of that operation for the audit log.
pub(super) async fn change(admin: Admin, JsonBody(request): JsonBody<SplitRequest>) -> Response {
    let reply = match request.to_operation() {
        Ok(operation) => propose(&admin, operation).await,
        Err(cause) => Err(HttpError::invalid(cause)),
    };
    // A split has thousands of steps, so the audit log records only those that fail.
    let is_routine = matches!(request, SplitRequest::Step { .. });
    let action = AuditedAction { name: request.action_name(), is_routine };
    (Extension(action), reply).into_response()
}

/// Returns the last parcel that this source has made.
pub(super) async fn send_parcel(admin: Admin) -> Result<Response, HttpError> {
    let group = admin.group()?;
    confirm_leader(group).await?;
    let view = group.state().view();
    let Some(parcel) = admin.driver.blocking(move || split::parcel(&*view)).await? else {
        let message = "this cluster has no parcel of a split";
        return Err(HttpError::new(StatusCode::NOT_FOUND, ErrorCode::NotFound, message));
    };
    // Parcels are as frequent as steps, so the audit log treats them as routine too.
    let action = AuditedAction { name: "read", is_routine: true };
    let content_type = [(header::CONTENT_TYPE, "application/octet-stream")];
    Ok((Extension(action), content_type, parcel.to_vec()).into_response())
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ParcelParams {
    /// The id of the split.
    id: String,
}

/// Adds the parcel in the body to the data of this target.
pub(super) async fn take_parcel(
    admin: Admin,
    Params(params): Params<ParcelParams>,
    parcel: Bytes,
) -> Result<Response, HttpError> {
    let id = read_split_id(&params.id).map_err(HttpError::invalid)?;
    if parcel.len() > PARCEL_BYTES_MAX {
        let message = format!("a parcel has at most {PARCEL_BYTES_MAX} bytes");
        return Err(HttpError::new(StatusCode::PAYLOAD_TOO_LARGE, ErrorCode::TooLarge, message));
    }
    let take = SplitOperation { id, action: SplitAction::Take { parcel: parcel.to_vec() } };
    let reply = propose(&admin, take).await?;
    Ok((Extension(AuditedAction { name: "take", is_routine: true }), reply).into_response())
}

/// Proposes an operation, and replies with the status after it.
async fn propose(admin: &AdminState, operation: SplitOperation) -> Reply<SplitReply> {
    let group = admin.group()?;
    let applied = group.propose_split(operation).await?;
    let status = split_info(group).await?;
    Ok(Json(SplitReply { applied, status }))
}

impl RaftGroup {
    /// Returns the status in the data that this node has now.
    pub async fn split_status(&self) -> Result<SplitStatus, HttpError> {
        let view = self.state().view();
        Ok(self.node.driver.blocking(move || split::status(&*view)).await?)
    }

    /// Fails if this cluster could not begin the split as its source.
    pub async fn check_split(&self, plan: SplitPlan) -> Result<(), HttpError> {
        confirm_leader(self).await?;
        let view: Arc<dyn StateView> = self.state().view();
        let modules = Arc::clone(&self.node.modules);
        let check = move || split::check(&view, &*modules, &plan);
        match self.node.driver.blocking(check).await? {
            Some(failure) => Err(split_refused(failure)),
            None => Ok(()),
        }
    }

    /// Proposes an operation. Returns false if it had no effect, because it was repeated, late, or for a different
    /// split. Not cancel-safe: the operation may still be applied.
    pub async fn propose_split(&self, operation: SplitOperation) -> Result<bool, HttpError> {
        if !self.gateway().is_serving() {
            return Err(self.consensus().not_leader().into());
        }
        // `Expect` makes this cluster a target, which must be able to run the source's module.
        if let SplitAction::Expect(plan) = &operation.action {
            self.modules().wait_until_compiled(plan.module).await?;
        }
        let copies_data =
            matches!(operation.action, SplitAction::Step { .. } | SplitAction::Take { .. });
        if copies_data {
            require_space(self)?;
        }
        let proposed = self.gateway().propose(Operation::Split(operation)).await;
        match proposed.map_err(|refused| not_proposed(self, refused))?.result {
            OperationResult::Done => Ok(true),
            OperationResult::Refused(Refusal::Superseded) => Ok(false),
            OperationResult::Refused(Refusal::Skipped) => {
                Err(split_refused("an operator has had this operation skipped"))
            }
            OperationResult::SplitFailed(failure) if copies_data && failure.is_too_large() => {
                Err(HttpError::conflict(ErrorCode::SplitStepTooLarge, failure))
            }
            OperationResult::SplitFailed(failure) => Err(split_refused(failure)),
            OperationResult::NotActivated(why) => Err(split_refused(why.explain("the module"))),
            _ => Err(busy("the cluster cannot take the operation now")),
        }
    }
}

/// Waits until a majority has confirmed that this node leads. Its state then has every applied operation.
pub(super) async fn confirm_leader(group: &RaftGroup) -> Result<(), HttpError> {
    if !group.gateway().is_serving() || group.consensus().read_index().await.is_err() {
        return Err(group.consensus().not_leader().into());
    }
    Ok(())
}

/// Fails while the data must not grow. The gateway would refuse too, but without naming the cause.
fn require_space(group: &RaftGroup) -> Result<(), HttpError> {
    if group.reserve().is_low() || group.consensus().lacks_quorum_with_room() {
        let message = "the disks are nearly full, and a split needs room for half of the data";
        return Err(HttpError::new(StatusCode::INSUFFICIENT_STORAGE, ErrorCode::NoRoom, message)
            .hint("`quorate cluster status` names the nodes"));
    }
    Ok(())
}

fn not_proposed(group: &RaftGroup, refused: ProposalRefused) -> HttpError {
    match refused {
        ProposalRefused::NotLeader => group.consensus().not_leader().into(),
        ProposalRefused::Busy => busy("the node is too busy"),
        ProposalRefused::Unknown => {
            let message = "the leader changed, so the operation may or may not have been applied";
            HttpError::unavailable(ErrorCode::OutcomeUnknown, message)
                .hint("repeating it does no harm")
        }
    }
}

fn split_refused(cause: impl fmt::Display) -> HttpError {
    HttpError::conflict(ErrorCode::SplitRefused, cause)
}

fn busy(message: &str) -> HttpError {
    HttpError::unavailable(ErrorCode::Busy, message).hint("try again")
}
