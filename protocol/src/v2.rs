//! Version 2 of the protocol between clients and nodes, which Quorate's own clients use.
//!
//! All integers are big-endian. A payload is its length as `u32`, then its bytes. A text is its
//! length as `u16`, then its UTF-8. An optional [`Member`] is the byte 0, or the byte 1 and the member.
//! Bytes after a message are an error. An addition to the protocol needs a new [`Revision`], the number with which a
//! client and a node tell each other which additions they know.
//!
//! `docs/internals/protocol.md` in the manual has the rules for sessions, commands, queries and requests.
//!
//! # The bytes
//!
//! A frame is `zraft`, the version 2 as `u8`, a tag as `u8`, and the fields of the message. A length beyond the end of
//! the frame, or an unknown value of an enumeration, is an error. These fields occur in several messages:
//!
//! ```text
//! nonce          i64, not 0; unique within the connection, and repeated by the answer
//! correlation    u64; the client's number for a query or a command with an idempotency key, repeated by the answer
//! request        u64; the number of a command in its session, or of a request from the module to the client
//! lowest_pending u64; the first command whose outcome the client still needs; the cluster forgets earlier outcomes
//! generation     u64; the number of a session's connection; each new connection gets a higher one
//! session        16 bytes; the id of a session
//! secret         32 bytes; proves the right to use that session
//! capabilities   count u16, then name text and value text of each; in any order, but no name twice
//! member         node u64, client address text, admin address text
//! members        count u16 (at most 256), then each member
//! leader         an optional member
//! ```
//!
//! A client sends these messages, which [`ClientMessage`] explains:
//!
//! ```text
//!  1  CreateSession     nonce, creation_key 16 bytes, timeout_ms u32, capabilities
//!  2  ContinueSession   session, secret (zeros: none), nonce, and optionally the newest received request:
//!                       request u64 (0: none), created_at i64
//!  3  KeepAlive         timestamp i64
//!  4  Command           request u64, lowest_pending u64, payload
//!  5  Acknowledge       up_to u64
//!  6  CloseSession
//!  7  Void              request u64, lowest_pending u64
//!  8  Query             correlation u64, consistency u8 (0: linearizable, 1: stale), payload
//!  9  TopologyRequest   nonce
//! 10  KeyedCommand      correlation u64, key 16 bytes, lifetime u8 (1: minutes, 2: hours), fingerprint 16 bytes,
//!                       module 32 bytes, session (zeros: none), secret, payload
//! ```
//!
//! A node that serves the HTTP API also sends these messages to the leader. [`ClientMessage::ActFor`], [`UserMessage`]
//! and [`SequencePosition`] explain them:
//!
//! ```text
//! 11  ActFor            client text
//! 12  UserCommand       correlation u64, key 16 bytes, lifetime u8, fingerprint 16 bytes, module 32 bytes,
//!                       user text, payload
//! 13  UserQuery         correlation u64, user text, payload
//! 14  SequencePosition  flags u8 (1: ordered, 2: has_key), sequence 16 bytes, number u64, lowest_pending u64,
//!                       after u64, the whole frame of a KeyedCommand or UserCommand
//! 15  TraceId           id: length u8 and ASCII, and then the whole frame of a call
//! ```
//!
//! An import puts a [`ChainLink`] before each command:
//!
//! ```text
//! 16  ChainLink         chain 16 bytes, number u64, batch u64, begins_batch u8, the whole frame of a KeyedCommand
//! ```
//!
//! From revision 4 on, a [`ParentSpan`] can stand before a call and all its other prefixes:
//!
//! ```text
//! 17  ParentSpan        trace_id 16 bytes, span_id 8 bytes, flags u8 (1: sampled), the whole frame of a call
//! ```
//!
//! A node sends these messages to a client. [`ServerMessage`] explains them, and [`RejectReason`] and
//! [`SessionCloseReason`] have the numbers of the reasons:
//!
//! ```text
//!  1  SessionCreated     nonce, session, secret, generation u64, timeout_ms u32
//!  2  SessionContinued   nonce, generation u64, last_executed u64, highest_lowest_pending u64, timeout_ms u32
//!  3  SessionRejected    nonce, reason u8, leader, message text
//!  4  SessionClosed      reason u8, leader
//!  5  KeepAliveResponse  timestamp i64
//!  6  CommandResponse    request u64, commit_index u64 (0: none), outcome
//!  7  ServerRequest      request u64, created_at i64, payload
//!  8  QueryResponse      correlation u64, applied_index u64, outcome
//!  9  Topology           nonce, leader's node u64 (0: not known), members
//! 10  TopologyChanged    leader's node u64 (0: not known), members
//! ```
//!
//! An [`Outcome`] is its kind as `u8`, and then its fields:
//!
//! ```text
//!  0  Success           payload               10  TooLarge     bytes_max u32
//!  1  ApplicationError  code u32, payload     11  Void
//!  2  Trapped           code u8               12  NoModule
//!  3  Conflict                                13  Unknown
//!  4  Evicted                                 14  NoSession
//!  5  OutOfOrder        expected u64          15  Forbidden
//!  6  Overloaded        retry_after_ms u32    16  DiskFull     retry_after_ms u32
//!  7  Migrating                               17  TooManyKeys  retry_after_ms u32
//!  8  NotLeader         leader                18  Forgotten
//!  9  Fenced
//! ```
//!
//! # Without a session
//!
//! On a connection without a session, the leader serves only `TopologyRequest`, `Query` and `KeyedCommand`, and the two
//! messages that open a session. It answers anything else with [`SessionCloseReason::SessionError`].
//!
//! Other nodes answer `Command`, `Void`, `KeyedCommand` and linearizable queries with [`Outcome::NotLeader`], and
//! `KeepAlive` with [`SessionCloseReason::NotLeaderAnymore`].

mod chain;
mod client;
mod outcome;
mod parent_span;
mod revision;
mod sequence;
mod server;
mod trace;
mod user;

pub use chain::ChainLink;
pub use client::{ClientMessage, Consistency, KeyLifetime, ReceivedRequest, SessionClaim};
pub use outcome::{Outcome, trap_name};
pub use parent_span::ParentSpan;
pub use revision::Revision;
pub use sequence::SequencePosition;
pub use server::{RejectReason, ServerMessage, SessionCloseReason};
pub use trace::TraceId;
pub use user::UserMessage;

use crate::{
    DecodeError, EncodeError, LogIndex, NodeId, RequestId,
    wire::{FrameReader, FrameWriter},
};

/// A node of the cluster, with its addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// Identifier of the node.
    pub node: NodeId,
    /// Address for clients, such as `tcp://10.0.0.1:7001`.
    pub client: String,
    /// Address of the admin API, such as `http://10.0.0.1:7080`.
    pub admin: String,
}

impl Member {
    fn read(r: &mut FrameReader<'_>) -> Result<Self, DecodeError> {
        Ok(Self { node: NodeId(r.u64()?), client: r.text16()?, admin: r.text16()? })
    }

    fn write(&self, w: &mut FrameWriter) -> Result<(), EncodeError> {
        w.u64(self.node.0);
        w.text16("client address", &self.client)?;
        w.text16("admin address", &self.admin)
    }
}

fn read_leader(r: &mut FrameReader<'_>) -> Result<Option<Member>, DecodeError> {
    match r.u8()? {
        0 => Ok(None),
        1 => Member::read(r).map(Some),
        value => Err(DecodeError::UnknownValue { field: "presence of a leader", value }),
    }
}

fn write_leader(w: &mut FrameWriter, leader: Option<&Member>) -> Result<(), EncodeError> {
    w.u8(leader.is_some().into());
    leader.map_or(Ok(()), |member| member.write(w))
}

fn read_request(r: &mut FrameReader<'_>) -> Result<RequestId, DecodeError> {
    r.u64().map(RequestId)
}

fn read_index(r: &mut FrameReader<'_>) -> Result<LogIndex, DecodeError> {
    r.u64().map(LogIndex)
}
