//! `/v1/sessions`: lists, shows, closes and expires sessions. Neither a session's secret nor its hash leaves the node.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::Path;
use axum::http::StatusCode;
use quorate_admin_api::{
    ClosedSession, ErrorCode, LiveSessionInfo, PAGE_SESSIONS_MAX, SessionInfo, SessionPage, rfc3339,
};
use quorate_core::entry::{Operation, RequestNumbering};
use quorate_core::query;
use quorate_core::records::{SessionProfile, SessionProgress};
use quorate_core::result::{OperationResult, Refusal};
use quorate_gateway::{CloseRefused, SessionStatus};
use quorate_protocol::SessionId;
use serde::Deserialize;

use super::error::{HttpError, Reply};
use super::request::{Params, page_limit};
use super::split::confirm_leader;
use super::state::Admin;
use crate::raft_group::RaftGroup;

/// A page ends once its sessions have this many bytes. Their capabilities, the names and values that clients attach to
/// them, can be long.
const PAGE_BYTES_MAX: usize = 1 << 20;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct PageParams {
    /// Id of the last session on the previous page.
    after: Option<String>,
    limit: Option<usize>,
}

pub(super) async fn list(admin: Admin, Params(params): Params<PageParams>) -> Reply<SessionPage> {
    let after = params.after.as_deref().map(session_id).transpose()?;
    let limit = page_limit(params.limit, PAGE_SESSIONS_MAX)?;
    Ok(Json(admin.group()?.sessions(after, limit).await?))
}

pub(super) async fn show(admin: Admin, Path(id): Path<String>) -> Reply<SessionInfo> {
    let id = session_id(&id)?;
    Ok(Json(admin.group()?.session(id).await?))
}

pub(super) async fn close(admin: Admin, Path(id): Path<String>) -> Reply<ClosedSession> {
    let id = session_id(&id)?;
    admin.group()?.close_session(id).await?;
    Ok(Json(ClosedSession { id: id.to_string(), outcome: "closed".to_owned() }))
}

pub(super) async fn expire(admin: Admin, Path(id): Path<String>) -> Reply<ClosedSession> {
    let id = session_id(&id)?;
    admin.group()?.expire_session(id).await?;
    Ok(Json(ClosedSession { id: id.to_string(), outcome: "expired".to_owned() }))
}

fn session_id(text: &str) -> Result<SessionId, HttpError> {
    text.parse().map_err(|_| HttpError::invalid(format!("{text} is not a session id")))
}

impl RaftGroup {
    /// Lists at most `limit` sessions in order of id, beginning after `after`.
    pub async fn sessions(
        &self,
        after: Option<SessionId>,
        limit: usize,
    ) -> Result<SessionPage, HttpError> {
        let view = self.state().view();
        let applied_index = view.applied_index();
        let read = move || query::sessions(&*view, after, limit, PAGE_BYTES_MAX);
        let page = self.node.driver.blocking(read).await?;
        let ids = page.sessions.iter().map(|(id, ..)| *id).collect();
        // Only the leader knows the connections of sessions. On other nodes, `live` is empty.
        let live = self.gateway().sessions_among(ids).await.unwrap_or_default();
        let mut live: BTreeMap<_, _> =
            live.into_iter().map(|status| (status.session, status)).collect();
        let sessions = page
            .sessions
            .into_iter()
            .map(|(id, profile, progress)| session_info(id, profile, progress, live.remove(&id)))
            .collect();
        let next = page.next.map(|next| next.to_string());
        Ok(SessionPage { applied_index, sessions, next })
    }

    pub async fn session(&self, id: SessionId) -> Result<SessionInfo, HttpError> {
        let view = self.state().view();
        let read = self.node.driver.blocking(move || query::session(&*view, id)).await?;
        let (profile, progress) = read.ok_or_else(|| no_session(id))?;
        let live = self.gateway().sessions_among(vec![id]).await;
        Ok(session_info(id, profile, progress, live.unwrap_or_default().pop()))
    }

    /// Closes a session and returns once it has ended. Not cancel-safe: the session may still end.
    pub async fn close_session(&self, id: SessionId) -> Result<(), HttpError> {
        let closed = self.gateway().close_session(id).await;
        closed.map_err(|refused| match refused {
            CloseRefused::NotLeader => self.consensus().not_leader().into(),
            CloseRefused::NoSession => no_session(id),
            CloseRefused::Continued => {
                let message = "the session was not closed, because its client has just resumed it";
                HttpError::conflict(ErrorCode::SessionContinued, message)
                    .hint("close it again if it must end all the same")
            }
            CloseRefused::Busy => {
                HttpError::unavailable(ErrorCode::Busy, "the node is too busy").hint("try again")
            }
            CloseRefused::Unknown => {
                let message = "the leader changed, so the session may or may not be closed";
                HttpError::unavailable(ErrorCode::OutcomeUnknown, message)
                    .hint("check whether it still exists; closing it again does no harm")
            }
        })
    }

    /// Ends a session as if its timeout had passed. Not cancel-safe: the session may still end.
    pub async fn expire_session(&self, id: SessionId) -> Result<(), HttpError> {
        // Only a confirmed leader may say that there is no such session.
        confirm_leader(self).await?;
        let view = self.state().view();
        let read = self.node.driver.blocking(move || query::session(&*view, id)).await?;
        let (_, progress) = read.ok_or_else(|| no_session(id))?;
        let operation = Operation::ExpireSession { session: id, generation: progress.generation };
        match self.modules().propose(operation).await?.result {
            OperationResult::Ended(_) => Ok(()),
            OperationResult::Refused(Refusal::Superseded) => {
                let message = "the session has not expired, because it was just resumed or closed";
                Err(HttpError::conflict(ErrorCode::SessionContinued, message).hint("try again"))
            }
            _ => {
                Err(HttpError::unavailable(ErrorCode::Busy, "the node is too busy")
                    .hint("try again"))
            }
        }
    }
}

fn no_session(id: SessionId) -> HttpError {
    let message = format!("there is no session {id}");
    HttpError::new(StatusCode::NOT_FOUND, ErrorCode::NoSession, message)
        .hint("`quorate session list` shows the sessions")
}

/// `profile` and `progress` are replicated: the fixed and the changing facts of a session. `live` describes its
/// connection, which only the leader knows.
fn session_info(
    id: SessionId,
    profile: SessionProfile,
    progress: SessionProgress,
    live: Option<SessionStatus>,
) -> SessionInfo {
    SessionInfo {
        id: id.to_string(),
        capabilities: profile.capabilities,
        timeout_ms: profile.timeout_ms,
        generation: progress.generation.0,
        // A session does not store its version. But only clients of version 1 may choose request ids in any order.
        protocol_version: match progress.numbering {
            RequestNumbering::Any => 1,
            RequestNumbering::Consecutive => 2,
        },
        last_executed: progress.last_executed.0,
        lowest_pending: progress.lowest_pending.0,
        cached_responses: progress.cached_responses,
        cached_bytes: progress.cached_bytes,
        pending_requests: progress.outbox,
        pending_request_bytes: progress.outbox_bytes,
        created_at: rfc3339(profile.created_us),
        live: live.map(|status| LiveSessionInfo {
            connection: status.connection.map(|connection| connection.number()),
            remote: status.remote,
            expires_in_ms: u64::try_from(status.expires_in.as_millis()).unwrap_or(u64::MAX),
            commands_in_flight: status.in_flight.commands,
            queries_in_flight: status.in_flight.queries,
            requests_in_flight: status.in_flight.requests,
        }),
    }
}
