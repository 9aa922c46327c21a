//! `POST /v1/data/corrections`: an operator changes one row of the module's data, or has a failed job tried again.
//!
//! Only this file proposes an `OperatorCommand`. The module checks the correction when the entry is applied,
//! and `core` stores its response under the idempotency key. So a repeat gets the same response, from any leader.
//!
//! # Invariants
//!
//! - Only an `OperatorCommand` reaches the module with the tag of a correction.
//! - The library writes the row through its collection, and only if it has the value that the operator saw
//!   (`guest-sdk/src/store/correction.rs`).
//! - A correction is proposed only if it breaks no invariant of the module on a copy, or the operator has named it.

use axum::http::StatusCode;
use axum::{Extension, Json};
use quorate_admin_api::{
    Corrected, CorrectionAction, CorrectionRequest, ErrorCode, Objection, ObjectionKind,
};
use quorate_core::correction::{self, CONFIRMATION, Correction, UNSUPPORTED, VALUE_CHANGED};
use quorate_core::entry::{KeyedCommandHeader, Operation};
use quorate_core::module::ModuleHash;
use quorate_core::query;
use quorate_core::records::half_hash;
use quorate_core::result::{OperationResult, Refusal, Response, Shortage};
use quorate_core::state::StateView;
use quorate_deployment::correction_trial::BrokenInvariant;
use quorate_gateway::ProposalRefused;
use quorate_protocol::v2::KeyLifetime;
use quorate_rows::correction::{add_typed_key, check_times, from_request, has_seen_other_version};
use quorate_rows::{RowReader, field_bytes};
use quorate_upgrade::declared::Declared;

use super::access::Operator;
use super::error::{HttpError, Reply};
use super::request::JsonBody;
use super::state::Admin;
use crate::raft_group::RaftGroup;

/// Longest payload that is proposed, as for the command of a client. The limits of a cluster can be lower.
const PAYLOAD_BYTES_MAX: u64 = 1 << 20;

/// A correction that is ready for the log.
struct PreparedCorrection {
    /// The active module, which carries the correction out.
    module: ModuleHash,
    payload: Vec<u8>,
}

pub(super) async fn correct(
    admin: Admin,
    Extension(operator): Extension<Operator>,
    JsonBody(request): JsonBody<CorrectionRequest>,
) -> Reply<Corrected> {
    let correction = from_request(&request).map_err(HttpError::invalid)?;
    // The fingerprint tells a repeat from another correction with the same key. It covers only the request, because
    // `prepare` adds facts that the first attempt changes.
    let fingerprint = half_hash(&correction.to_payload());
    let group = admin.group()?;
    // Only a serving leader goes on. The checks below read the state, which may be out of date on any other node.
    if !group.gateway().is_serving() {
        return Err(group.consensus().not_leader().into());
    }
    let name = operator.authenticated_name().unwrap_or_default();
    let key = correction::idempotency_key(&request.idempotency_key, name);
    let action = request.action;
    let accepted = request.accept.clone();
    let view = group.state().view();
    let manager = group.modules().clone();
    let work = move || {
        let state = query::visible_state(view)?;
        prepare(&*state, manager.row_reader(&*state)?, &request, correction)
    };
    let PreparedCorrection { module, payload } = admin.driver.blocking(work).await?;

    // If `module` is no longer active when the entry is applied, the correction is refused.
    let header = KeyedCommandHeader {
        key,
        lifetime: KeyLifetime::Hours,
        fingerprint,
        module,
        session: None,
        client: name.to_owned(),
        position: None,
        link: None,
    };
    let operation = Operation::OperatorCommand { header, payload };
    check_invariants(&admin, group, operation.clone(), accepted).await?;
    match group.gateway().propose(operation).await {
        Ok(proposed) => outcome(proposed.result, action).map(Json),
        Err(ProposalRefused::NotLeader) => Err(group.consensus().not_leader().into()),
        Err(ProposalRefused::Busy) => Err(busy("the node is too busy")),
        Err(ProposalRefused::Unknown) => {
            let message = "the leader changed, so the correction may or may not have been made";
            Err(HttpError::unavailable(ErrorCode::OutcomeUnknown, message)
                .hint("repeat the request with the same idempotency key"))
        }
    }
}

/// Fails if the correction would break an invariant of the module that is not `accepted`.
async fn check_invariants(
    admin: &Admin,
    group: &RaftGroup,
    correction: Operation,
    accepted: Vec<String>,
) -> Result<(), HttpError> {
    let view = group.state().view();
    let manager = group.modules().clone();
    let work = move || manager.invariant_broken_by(view, correction, &accepted);
    let Some(BrokenInvariant { place, message }) = admin.driver.blocking(work).await? else {
        return Ok(());
    };
    let remedy = "use a command of the module";
    let hint = format!(
        "{remedy}, or, if further corrections restore the rule, repeat with --accept '{place}'"
    );
    let refusal = refused(&format!("the correction would break the {place}: {message}"));
    let objection = Objection::new(ObjectionKind::BrokenInvariant, place, message, remedy);
    Err(refusal.hint(&hint).objection(objection))
}

/// Checks and completes a correction. Fails if the module does not describe its collections: it is then too old for
/// corrections, and may even trap at a call that it does not know.
fn prepare(
    state: &dyn StateView,
    mut reader: RowReader<'_>,
    request: &CorrectionRequest,
    mut correction: Correction,
) -> Result<PreparedCorrection, HttpError> {
    let active = query::active_module(state)?.ok_or_else(HttpError::not_running)?;
    let Some(collections) = reader.declared() else {
        // `CorrectionRefused` would say that nothing has changed. But this request may be a repeat, and the module that
        // was active before may have made the correction.
        return Err(HttpError::conflict(ErrorCode::ModuleTooOld, UNSUPPORTED));
    };
    // The name alone is not enough: timers may share it with a map, and only the map can be corrected.
    let is_target = |other: &&Declared| other.name == request.collection && other.is_editable;
    if let Some(collection) = collections.iter().find(is_target) {
        check_times(request, collection).map_err(HttpError::invalid)?;
        if has_seen_other_version(request, collection) {
            // No JSON is empty, so the module will say that the row has changed. This node must not say so itself,
            // because the request may repeat a correction that was made before the deployment.
            correction.seen = Some(Vec::new());
        }
        add_typed_key(&mut correction, collections);
        reader.complete(state, &mut correction, field_bytes)?;
    }
    let payload = correction.to_payload();
    if payload.len() as u64 > PAYLOAD_BYTES_MAX {
        return Err(too_large(PAYLOAD_BYTES_MAX));
    }
    Ok(PreparedCorrection { module: active.hash, payload })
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
