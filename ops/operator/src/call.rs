//! Commands, queries and replies in the form in which people write and read them.

use quorate_core::module::PayloadKind;
use serde_json::value::RawValue;

use crate::{IdempotencyKey, SessionCredentials};

/// The two kinds of call to a module.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallKind {
    Command,
    Query,
}

impl CallKind {
    pub fn noun(self) -> &'static str {
        match self {
            Self::Command => "command",
            Self::Query => "query",
        }
    }

    /// Returns the kind of the payload that the caller sends.
    pub fn payload_kind(self) -> PayloadKind {
        match self {
            Self::Command => PayloadKind::Command,
            Self::Query => PayloadKind::Query,
        }
    }
}

/// Says how a command or query is sent. The default has a new idempotency key.
#[derive(Debug, Clone, Default)]
pub struct CallOptions {
    /// The session that the module sees as the sender of a command. Without it, the module sees none.
    pub session: Option<SessionCredentials>,
    /// A query ignores it.
    pub idempotency_key: IdempotencyKey,
    /// True if a time passes although the module's strict times would refuse it.
    pub allows_1970: bool,
}

/// A payload as JSON, which the active module converts, or as the module's own bytes.
#[derive(Debug, Clone)]
pub enum UserPayload {
    Json(Box<RawValue>),
    /// Shown in hexadecimal.
    Bytes(Vec<u8>),
}

impl UserPayload {
    /// Formats the payload for text output.
    pub fn text(&self) -> String {
        match self {
            Self::Json(json) => json.get().to_owned(),
            Self::Bytes(bytes) => hex::encode(bytes),
        }
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        match self {
            Self::Json(json) => json.get().as_bytes(),
            Self::Bytes(bytes) => bytes,
        }
    }

    pub fn json(&self) -> Option<&RawValue> {
        match self {
            Self::Json(json) => Some(json),
            Self::Bytes(_) => None,
        }
    }

    pub fn hex(&self) -> Option<String> {
        match self {
            Self::Json(_) => None,
            Self::Bytes(bytes) => Some(hex::encode(bytes)),
        }
    }
}

/// The response to a command, or the answer to a query.
#[derive(Debug)]
pub struct Reply {
    /// The log index of the command, or of the last entry that the query has seen.
    pub index: u64,
    /// JSON if the call was JSON, and if the module could convert the reply.
    pub payload: UserPayload,
}
