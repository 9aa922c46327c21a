//! Version 1: the wire format of zio-raft, byte for byte.
//!
//! zio-raft is a Raft library for Scala. Its clients use this version, so the version never changes. It can express
//! only a few errors, and has no secrets for sessions. The identifiers of sessions, members and queries are arbitrary
//! strings. The identifier of a query is called its *correlation id*.
//!
//! Bytes after a message are ignored, as zio-raft does. The only difference to zio-raft concerns
//! frames for which its decoder throws an exception: a nonce of 0, no capabilities, an empty
//! correlation id or a negative request id. Here they are a [`DecodeError`].
//!
//! [`ClientMessage`] and [`ServerMessage`] have the messages, and `protocol/tests/golden/zio-raft-v1.json` has bytes
//! that zio-raft has produced.
//!
//! # How nodes differ from zio-raft's server
//!
//! Some answers of zio-raft's server make a client stop for good, or retry for ever. Quorate's nodes behave like this
//! instead:
//!
//! - A client's socket may reconnect by itself, and then send a message over a connection that has no session.
//!   zio-raft answers with the reason `SessionError`, which stops its TypeScript client. A leader of Quorate answers
//!   `SessionClosed` with the reason `NotLeaderAnymore`, and names itself as the leader. The client then sends
//!   `ContinueSession`, for which the connection stays open.
//! - A follower answers `CreateSession` or `ContinueSession` with `SessionRejected`, `NotLeader` and the leader's name,
//!   and then closes the connection. A newly elected leader delays its answer until it is ready to serve clients.
//! - A temporary refusal, for example by an overloaded node, gets no answer.
//! - A command is answered with `RequestError` if the module traps, if a different command had the same id before, or
//!   if the cluster has forgotten its outcome.
//! - If another connection continues a session, the older connection is closed without a message.

mod client;
mod member;
mod server;

pub use client::{ClientCloseReason, ClientMessage};
pub use server::{RejectReason, RequestErrorReason, ServerMessage, SessionCloseReason};

use crate::{
    DecodeError, EncodeError, RequestId,
    wire::{FrameReader, FrameWriter},
};

fn read_request(reader: &mut FrameReader<'_>) -> Result<RequestId, DecodeError> {
    let id = reader.i64()?;
    u64::try_from(id).map(RequestId).map_err(|_| DecodeError::NegativeId { id })
}

fn write_request(writer: &mut FrameWriter, RequestId(id): RequestId) -> Result<(), EncodeError> {
    writer.i64(i64::try_from(id).map_err(|_| EncodeError::IdOutOfRange { id })?);
    Ok(())
}

fn read_correlation(reader: &mut FrameReader<'_>) -> Result<String, DecodeError> {
    let text = reader.text16()?;
    if text.is_empty() { Err(DecodeError::EmptyCorrelation) } else { Ok(text) }
}

fn write_correlation(writer: &mut FrameWriter, text: &str) -> Result<(), EncodeError> {
    if text.is_empty() {
        return Err(EncodeError::EmptyCorrelation);
    }
    writer.text16("correlation id", text)
}
