//! `POST /v1/data/corrections`: an operator changes one row of the module's data, or has a failed job tried again.
//!
//! Only this file proposes an `OperatorCommand`. The module checks the correction when the entry is applied,
//! and `core` stores its response under the idempotency key. So a repeat gets the same response, from any leader.

use axum::http::StatusCode;
use axum::{Extension, Json};
use quorate_admin_api::{Corrected, CorrectionAction, CorrectionRequest, ErrorCode};
use quorate_core::correction::{self, CONFIRMATION, UNSUPPORTED, VALUE_CHANGED};
use quorate_core::entry::{KeyedCommandHeader, Operation};
use quorate_core::module::ModuleHash;
use quorate_core::records::half_hash;
use quorate_core::result::{OperationResult, Refusal, Response, Shortage};
use quorate_core::{levels, query};
use quorate_gateway::ProposalRefused;
use quorate_protocol::v2::KeyLifetime;
use quorate_upgrade::declared::Declared;

use super::access::Operator;
use super::error::{HttpError, Reply};
use super::request::JsonBody;
use super::state::{Admin, AdminState};
use crate::raft_group::RaftGroup;
use crate::tasks::level_upgrade::older_members;

/// Longest payload that is proposed, as for the command of a client. The limits of a cluster can be lower.
const PAYLOAD_BYTES_MAX: u64 = 1 << 20;

/// The active module, which carries the correction out.
struct CorrectingModule {
    hash: ModuleHash,
    collections: Vec<Declared>,
}

pub(super) async fn correct(
    admin: Admin,
    Extension(operator): Extension<Operator>,
    JsonBody(request): JsonBody<CorrectionRequest>,
) -> Reply<Corrected> {
    let payload = request.to_correction().map_err(HttpError::invalid)?.to_payload();
    if payload.len() as u64 > PAYLOAD_BYTES_MAX {
        return Err(too_large(PAYLOAD_BYTES_MAX));
    }
    let group = admin.group()?;
    // Only a serving leader goes on. The checks below read the state, which may be out of date on any other node.
    if !group.gateway().is_serving() {
        return Err(group.consensus().not_leader().into());
    }
    require_level(group, levels::CORRECTIONS, "corrections").await?;
    let module = correcting_module(&admin, group).await?;
    // Timestamps are in microseconds. Refuse a new row or value with one that seems to be in a different unit.
    for collection in &module.collections {
        // The name alone is not enough: timers may share it with a map, and only the map can be corrected.
        if collection.name == request.collection && collection.is_editable {
            request.check_times(collection).map_err(HttpError::invalid)?;
        }
    }

    let name = operator.authenticated_name().unwrap_or_default();
    // The `fingerprint` is a hash of the payload, which tells a repeat from another correction with the same key. If
    // `module` is no longer active when the entry is applied, the correction is refused.
    let header = KeyedCommandHeader {
        key: correction::idempotency_key(&request.idempotency_key, name),
        lifetime: KeyLifetime::Hours,
        fingerprint: half_hash(&payload),
        module: module.hash,
        session: None,
        client: name.to_owned(),
        position: None,
    };
    match group.gateway().propose(Operation::OperatorCommand { header, payload }).await {
        Ok(proposed) => outcome(proposed.result, request.action).map(Json),
        Err(ProposalRefused::NotLeader) => Err(group.consensus().not_leader().into()),
        Err(ProposalRefused::Busy) => Err(busy("the node is too busy")),
        Err(ProposalRefused::Unknown) => {
            let message = "the leader changed, so the correction may or may not have been made";
            Err(HttpError::unavailable(ErrorCode::OutcomeUnknown, message)
                .hint("repeat the request with the same idempotency key"))
        }
    }
}

/// Returns the active module. Fails if the module does not describe its collections: it is then too old for
/// corrections, and may even trap at a call that it does not know.
async fn correcting_module(
    admin: &AdminState,
    group: &RaftGroup,
) -> Result<CorrectingModule, HttpError> {
    let view = group.state().view();
    let active = query::active_module(&*view)?.ok_or_else(HttpError::not_running)?;
    let manager = group.modules().clone();
    let declared = admin.driver.blocking(move || manager.declared_collections(&*view)).await?;
    let Some(collections) = declared else {
        // `CorrectionRefused` would say that nothing has changed. But this request may be a repeat, and the module that
        // was active before may have made the correction.
        return Err(HttpError::conflict(ErrorCode::ModuleTooOld, UNSUPPORTED));
    };
    Ok(CorrectingModule { hash: active.hash, collections })
}

/// Converts the result of the operation to the answer for the operator.
fn outcome(result: OperationResult, action: CorrectionAction) -> Result<Corrected, HttpError> {
    match result {
        // For a repeat, `index` is that of the first attempt.
        OperationResult::Responded { index, response } => {
            check_confirmed(response, action).map(|()| Corrected { index })
        }
        OperationResult::Refused(Refusal::Conflict) => {
            Err(HttpError::invalid("this idempotency key was used for a different correction"))
        }
        OperationResult::Refused(Refusal::TooLarge { bytes_max }) => Err(too_large(bytes_max)),
        OperationResult::Refused(Refusal::Migrating) => {
            let message = "the data is being migrated, or the service is being split";
            Err(HttpError::unavailable(ErrorCode::Migrating, message).hint("try again afterwards"))
        }
        // `quorate repair skip` makes nodes skip an operation at which they have panicked.
        OperationResult::Refused(Refusal::Skipped) => {
            Err(refused("an operator has had this operation skipped"))
        }
        OperationResult::NoRoom(Shortage::Disk) => {
            let message = "the disks are nearly full, so a correction must make the data smaller";
            Err(HttpError::new(StatusCode::INSUFFICIENT_STORAGE, ErrorCode::NoRoom, message))
        }
        // For example, another module has just become active, or earlier operations have used up the entry's budget.
        _ => Err(busy("the cluster cannot take the correction now")),
    }
}

/// Succeeds if the module has made the correction. After any other response, the data is unchanged.
fn check_confirmed(response: Response, action: CorrectionAction) -> Result<(), HttpError> {
    match response {
        Response::Success(response) if response == CONFIRMATION => Ok(()),
        // A module that does not know corrections responds with nothing, as for any unknown call.
        Response::Success(_) | Response::Void => Err(refused(UNSUPPORTED)),
        Response::ApplicationError { code, payload } => {
            let message = String::from_utf8_lossy(&payload);
            // This code means that the row or job is no longer as the operator has seen it.
            if code == VALUE_CHANGED {
                let hint = match action {
                    CorrectionAction::Retry => "`quorate console` lists the failed jobs",
                    _ => "read the row again, and repeat the correction if it is still right",
                };
                Err(HttpError::conflict(ErrorCode::ValueChanged, message).hint(hint))
            } else {
                Err(refused(&message))
            }
        }
        Response::Trapped(trap) => {
            Err(refused(&format!("the module has failed with the trap {}", trap.slug()))
                .hint("`quorate module logs` may show the cause"))
        }
    }
}

/// Explains why the cluster has not reached the feature level that corrections need.
pub(super) async fn require_level(
    group: &RaftGroup,
    level: u32,
    feature: &str,
) -> Result<(), HttpError> {
    if query::levels(&*group.state().view())?.core >= level {
        return Ok(());
    }
    let reasons = older_members(&group.node, &group.members().announced, level).await;
    if reasons.is_empty() {
        return Err(busy("the cluster has not raised its level after the upgrade yet"));
    }
    let message = format!("all nodes must support {feature}: {}", reasons.join("; "));
    Err(HttpError::conflict(ErrorCode::NodeTooOld, message).hint("upgrade and start all nodes"))
}

fn refused(message: &str) -> HttpError {
    HttpError::conflict(ErrorCode::CorrectionRefused, message)
}

fn busy(message: &str) -> HttpError {
    HttpError::unavailable(ErrorCode::Busy, message).hint("try again")
}

fn too_large(bytes_max: u64) -> HttpError {
    let message =
        format!("the old and the new value together must have less than {bytes_max} bytes");
    HttpError::new(StatusCode::PAYLOAD_TOO_LARGE, ErrorCode::TooLarge, message)
}

#[cfg(test)]
mod tests {
    use quorate_core::module::Trap;

    use super::*;

    #[test]
    fn only_a_confirmation_counts_as_corrected() {
        let responded = |response| OperationResult::Responded { index: 7, response };
        let error = |code| Response::ApplicationError { code, payload: b"why".to_vec() };
        let confirmed = responded(Response::Success(CONFIRMATION.to_vec()));
        assert_eq!(outcome(confirmed, CorrectionAction::Set), Ok(Corrected { index: 7 }));
        for (result, code) in [
            (responded(Response::Success(Vec::new())), "correction-refused"),
            (responded(Response::Trapped(Trap::Skipped)), "correction-refused"),
            (responded(error(1)), "correction-refused"),
            (responded(error(VALUE_CHANGED)), "value-changed"),
            (OperationResult::Refused(Refusal::Migrating), "migrating"),
            (OperationResult::Refused(Refusal::Superseded), "busy"),
            (OperationResult::Refused(Refusal::Conflict), "invalid-request"),
            (OperationResult::NoRoom(Shortage::Disk), "no-room"),
        ] {
            assert_eq!(outcome(result, CorrectionAction::Set).unwrap_err().code(), code);
        }
    }
}
