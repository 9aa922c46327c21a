//! The JSON of `/v1/sessions`. A session is the cluster's record of a client. It caches the response to each command,
//! so that a retry does not run the command again. A *request* goes from the module to the client.
//!
//! - `GET /v1/sessions[?after=ID][&limit=N]` returns a [`SessionPage`] with up to 1000 sessions. Any node answers from
//!   its own data.
//! - `GET /v1/sessions/ID` returns one [`SessionInfo`]. A *capability* is a label of a session, with a name and a
//!   value. The capability `quorate.client` has the name of an authenticated client.
//! - `POST /v1/sessions/ID/close` (leader) returns a [`ClosedSession`]. If the client reconnects meanwhile, the session
//!   stays open, and the error is `session-continued`.
//! - `POST /v1/sessions/ID/expire` (leader) does the same, but the module and the client see an expiry. Tests use this.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::text;

/// Maximum number of sessions in one response.
pub const PAGE_SESSIONS_MAX: usize = 1000;

/// Some sessions, in order of id.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct SessionPage {
    /// The node has applied the log at least up to this index.
    #[serde(with = "text")]
    pub applied_index: u64,
    pub sessions: Vec<SessionInfo>,
    /// The `after` of the next page. Absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct SessionInfo {
    pub id: String,
    /// The names and values that the client gave when it created the session.
    pub capabilities: BTreeMap<String, String>,
    /// The session expires after this time without a message from its client.
    pub timeout_ms: u32,
    /// Grows with each connection of the client.
    #[serde(with = "text")]
    pub generation: u64,
    /// The protocol version in which the session was created.
    pub protocol_version: u8,
    /// The largest command id that was executed, or that the client has voided so that it never runs.
    #[serde(with = "text")]
    pub last_executed: u64,
    /// The client has the responses to all commands below this id, so their cached responses are
    /// gone.
    #[serde(with = "text")]
    pub lowest_pending: u64,
    pub cached_responses: u32,
    pub cached_bytes: u64,
    /// Requests to the client that it has not acknowledged.
    pub pending_requests: u32,
    pub pending_request_bytes: u64,
    /// Replicated time, RFC 3339.
    pub created_at: String,
    /// Known only to the leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub live: Option<LiveSessionInfo>,
}

/// The part of a session that is not replicated.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct LiveSessionInfo {
    /// The number by which the leader identifies the client's connection. Null while the client is not connected.
    #[serde(with = "text::option")]
    pub connection: Option<u64>,
    /// Address of the client.
    pub remote: Option<String>,
    /// Time until the session expires, if its client stays silent.
    pub expires_in_ms: u64,
    /// Commands that are queued or in the log.
    pub commands_in_flight: usize,
    /// Queries that are queued or running.
    pub queries_in_flight: usize,
    /// Requests that were sent over this connection and not acknowledged.
    pub requests_in_flight: usize,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct ClosedSession {
    pub id: String,
    /// `closed` or `expired`.
    pub outcome: String,
}
