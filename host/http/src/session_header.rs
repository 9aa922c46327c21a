//! The header `Quorate-Session: ID:SECRET`, with which a request acts in the session of a [stream](crate::streams).
//!
//! A session's id together with its secret is a *claim*: it proves that the sender may use this session.

use axum::http::HeaderValue;
use quorate_protocol::v2::SessionClaim;
use quorate_protocol::{SessionId, SessionSecret};

use crate::problem::Problem;

pub(crate) const SESSION_HEADER: &str = "quorate-session";

/// Reads the value of the header, if the request has one.
pub(crate) fn read_session(header: Option<&HeaderValue>) -> Result<Option<SessionClaim>, Problem> {
    let Some(header) = header else { return Ok(None) };
    let text = header.to_str().unwrap_or_default();
    match text.split_once(':').and_then(|(session, secret)| parse_claim(session, secret)) {
        Some(claim) => Ok(Some(claim)),
        None => Err(Problem::invalid("Quorate-Session is not ID:SECRET")),
    }
}

/// Reads the id of a session, and its secret in hexadecimal.
pub(crate) fn parse_claim(session: &str, secret: &str) -> Option<SessionClaim> {
    let session: SessionId = session.parse().ok()?;
    let secret = SessionSecret(hex::decode(secret).ok()?.try_into().ok()?);
    Some(SessionClaim { session, secret })
}
