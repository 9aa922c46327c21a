//! Protocol versions: the gateway works with the messages of version 2, and translates those of
//! version 1, which is the protocol of the clients of zio-raft, a Raft library for Scala.
//!
//! This file also has the labels of outcomes and rejections in the metrics.

use quorate_protocol::v2::{
    ChainLink, ClientMessage, Outcome, ParentSpan, RejectReason, SequencePosition, ServerMessage,
    SessionCloseReason, TraceId, UserMessage,
};
use quorate_protocol::{
    CreationKey, DecodeError, NodeId, SessionId, SessionSecret, Version, v1, v2,
};

/// The fields that can stand before a call.
#[derive(Debug, Default)]
pub(super) struct Envelope {
    pub(super) parent: Option<ParentSpan>,
    pub(super) trace: Option<TraceId>,
    /// Set only for a numbered command.
    pub(super) position: Option<SequencePosition>,
    pub(super) link: Option<ChainLink>,
}

/// A message from a client.
#[derive(Debug)]
pub(super) enum Request {
    Message {
        message: ClientMessage,
        envelope: Envelope,
    },
    /// A node sends this on behalf of a user.
    ForUser {
        message: UserMessage,
        envelope: Envelope,
    },
    /// A query of version 1 has no counterpart in version 2, because its *correlation*, the id that the response
    /// repeats, is a string.
    QueryV1 {
        correlation: String,
        payload: Vec<u8>,
    },
}

/// Identifies a query in the response to its client.
#[derive(Debug)]
pub(super) enum Correlation {
    V1(String),
    V2(u64),
}

/// Decodes a message. Returns `None` if it requests nothing.
pub(super) fn decode(version: Version, frame: &[u8]) -> Result<Option<Request>, DecodeError> {
    match version {
        Version::V1 => v1::ClientMessage::decode(frame).map(from_v1),
        Version::V2 => decode_v2(frame).map(Some),
    }
}

/// Takes an optional field from the start of `frame`.
fn take_prefix<'a, T>(
    frame: &mut &'a [u8],
    decode: impl Fn(&'a [u8]) -> Result<(T, &'a [u8]), DecodeError>,
) -> Result<Option<T>, DecodeError> {
    match decode(frame) {
        Ok((field, rest)) => {
            *frame = rest;
            Ok(Some(field))
        }
        Err(DecodeError::UnknownTag { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

fn decode_v2(mut frame: &[u8]) -> Result<Request, DecodeError> {
    let parent = take_prefix(&mut frame, ParentSpan::decode)?;
    let trace = take_prefix(&mut frame, TraceId::decode)?;
    let position = take_prefix(&mut frame, SequencePosition::decode)?;
    // A command is in a sequence or in a chain. With both, the frame has an unknown tag.
    let link = if position.is_none() { take_prefix(&mut frame, ChainLink::decode)? } else { None };
    let envelope = Envelope { parent, trace, position, link };
    match ClientMessage::decode(frame) {
        Ok(message) => Ok(Request::Message { message, envelope }),
        // The messages for users have tags of their own.
        Err(DecodeError::UnknownTag { .. }) => {
            Ok(Request::ForUser { message: UserMessage::decode(frame)?, envelope })
        }
        Err(error) => Err(error),
    }
}

fn from_v1(message: v1::ClientMessage) -> Option<Request> {
    use v1::ClientMessage as M;
    let message = match message {
        // Zeros mean no creation key, and the cluster's default timeout.
        M::CreateSession { capabilities, nonce } => ClientMessage::CreateSession {
            nonce,
            creation_key: CreationKey([0; 16]),
            timeout_ms: 0,
            capabilities,
        },
        M::ContinueSession { session, nonce } => ClientMessage::ContinueSession {
            // No session has the nil id, so a string that is not a session id matches no session.
            session: session.parse().unwrap_or(SessionId([0; 16])),
            secret: SessionSecret::NONE,
            nonce,
            received: None,
        },
        M::KeepAlive { timestamp } => ClientMessage::KeepAlive { timestamp },
        M::ClientRequest { request, lowest_pending, payload, .. } => {
            ClientMessage::Command { request, lowest_pending, payload }
        }
        M::ServerRequestAck { request } => ClientMessage::Acknowledge { up_to: request },
        M::CloseSession { .. } => ClientMessage::CloseSession,
        M::ConnectionClosed => return None,
        M::Query { correlation, payload, .. } => {
            return Some(Request::QueryV1 { correlation, payload });
        }
    };
    Some(Request::Message { message, envelope: Envelope::default() })
}

/// Encodes a message in the client's version. Returns `None` if version 1 has no such message, so that nothing is sent.
///
/// Version 1 identifies the leader by its configured name, which `name` looks up.
pub(super) fn encode(
    version: Version,
    message: ServerMessage,
    name: impl Fn(NodeId) -> Option<String>,
) -> Option<Vec<u8>> {
    let encoded = match version {
        Version::V1 => to_v1(message, name)?.encode(),
        Version::V2 => message.encode(),
    };
    encoded
        .inspect_err(|error| tracing::warn!(%error, "a message to a client cannot be encoded"))
        .ok()
}

/// Encodes the response to a query. Returns `None` if version 1 has no such response, like [`encode`].
pub(super) fn encode_query_response(
    correlation: Correlation,
    applied_index: u64,
    outcome: Outcome,
) -> Option<Vec<u8>> {
    match correlation {
        Correlation::V2(correlation) => {
            let applied_index = applied_index.into();
            let response = ServerMessage::QueryResponse { correlation, applied_index, outcome };
            encode(Version::V2, response, |_| None)
        }
        Correlation::V1(correlation) => match outcome {
            Outcome::Success { payload } | Outcome::ApplicationError { payload, .. } => {
                v1::ServerMessage::QueryResponse { correlation, payload }.encode().ok()
            }
            _ => None,
        },
    }
}

/// Translates a message to version 1. Returns `None` where silence makes the client do the right thing.
fn to_v1(
    message: ServerMessage,
    name: impl Fn(NodeId) -> Option<String>,
) -> Option<v1::ServerMessage> {
    let member_name = |leader: Option<v2::Member>| leader.and_then(|member| name(member.node));
    use ServerMessage as M;
    Some(match message {
        M::SessionCreated { nonce, session, .. } => {
            v1::ServerMessage::SessionCreated { session: session.to_string(), nonce }
        }
        M::SessionContinued { nonce, .. } => v1::ServerMessage::SessionContinued { nonce },
        M::SessionRejected { nonce, reason, leader, .. } => v1::ServerMessage::SessionRejected {
            reason: match reason {
                RejectReason::NotLeader => v1::RejectReason::NotLeader,
                RejectReason::SessionExpired => v1::RejectReason::SessionExpired,
                RejectReason::InvalidCapabilities => v1::RejectReason::InvalidCapabilities,
                RejectReason::Other | RejectReason::TooManySessions => v1::RejectReason::Other,
                // The client would give up after a rejection. Without a response it tries again.
                RejectReason::Overloaded | _ => return None,
            },
            nonce,
            leader: member_name(leader),
        },
        M::SessionClosed { reason, leader } => v1::ServerMessage::SessionClosed {
            reason: match reason {
                SessionCloseReason::Shutdown => v1::SessionCloseReason::Shutdown,
                SessionCloseReason::NotLeaderAnymore => v1::SessionCloseReason::NotLeaderAnymore,
                SessionCloseReason::SessionError | SessionCloseReason::ProtocolError => {
                    v1::SessionCloseReason::SessionError
                }
                SessionCloseReason::Expired
                | SessionCloseReason::ClosedByModule
                | SessionCloseReason::ClosedByAdministrator
                | SessionCloseReason::Slow => v1::SessionCloseReason::SessionExpired,
                // A superseded session goes on over a newer connection, and any message would make its
                // client stop. A client that has closed its session itself expects no message.
                SessionCloseReason::Superseded | SessionCloseReason::ClosedByClient | _ => {
                    return None;
                }
            },
            leader: member_name(leader),
        },
        M::KeepAliveResponse { timestamp } => v1::ServerMessage::KeepAliveResponse { timestamp },
        M::CommandResponse { request, outcome, .. } => match outcome {
            Outcome::Success { payload } | Outcome::ApplicationError { payload, .. } => {
                v1::ServerMessage::ClientResponse { request, payload }
            }
            // Repeating the command would not help. `ResponseEvicted` is the only error that version 1 has for
            // commands, so it stands for all of these.
            Outcome::Trapped { .. }
            | Outcome::Conflict
            | Outcome::Evicted
            | Outcome::TooLarge { .. }
            | Outcome::Forbidden
            | Outcome::Void => v1::ServerMessage::RequestError {
                request,
                reason: v1::RequestErrorReason::ResponseEvicted,
            },
            // The command may be repeated. Without a response the client sends it again.
            _ => return None,
        },
        M::ServerRequest { request, created_at, payload } => {
            v1::ServerMessage::ServerRequest { request, payload, created_at }
        }
        M::QueryResponse { .. } | M::Topology { .. } | M::TopologyChanged { .. } => return None,
    })
}

/// Returns the label of an outcome in metrics.
pub(super) fn outcome_slug(outcome: &Outcome) -> &'static str {
    match outcome {
        Outcome::Success { .. } => "applied",
        Outcome::ApplicationError { .. } => "application-error",
        Outcome::Trapped { .. } => "trapped",
        Outcome::Conflict => "conflict",
        Outcome::Evicted => "evicted",
        Outcome::OutOfOrder { .. } => "out-of-order",
        Outcome::Overloaded { .. } | Outcome::DiskFull { .. } => "overloaded",
        Outcome::TooManyKeys { .. } => "too-many-keys",
        Outcome::Forgotten => "forgotten",
        Outcome::Migrating => "migrating",
        Outcome::NotLeader { .. } => "not-leader",
        Outcome::Fenced => "fenced",
        Outcome::TooLarge { .. } => "too-large",
        Outcome::Void => "void",
        Outcome::NoModule => "no-module",
        Outcome::Forbidden => "forbidden",
        Outcome::NoSession => "no-session",
        _ => "unknown",
    }
}

/// Returns the label of a rejection in metrics.
pub(super) fn reject_slug(reason: RejectReason) -> &'static str {
    match reason {
        RejectReason::NotLeader => "not-leader",
        RejectReason::SessionExpired => "session-expired",
        RejectReason::InvalidCapabilities => "invalid-capabilities",
        RejectReason::Overloaded => "overloaded",
        RejectReason::TooManySessions => "too-many-sessions",
        RejectReason::HistoryLost => "history-lost",
        _ => "other",
    }
}
