//! Every public item of release ed451dc, except those with an upgrade step: the fields of
//! `v2::ClientMessage::ContinueSession` and `ParseSessionIdError`, an exhaustive match of
//! `v2::ClientMessage`, and the numbers that `as` gives for enums.

#![allow(deprecated, reason = "programs of this release use the old names")]

use std::{
    error::Error,
    fmt::{Debug, Display},
    hash::Hash,
    str::FromStr,
};

use quorate_protocol::*;

use crate::declare::AutoTraits;

structs! {
    v2::Member { node: NodeId, client: String, admin: String }
}

enums! {
    v1::ClientCloseReason { ClientShutdown, .. }
    v1::ClientMessage {
        CreateSession { capabilities: Capabilities, nonce: Nonce },
        ContinueSession { session: String, nonce: Nonce },
        KeepAlive { timestamp: i64 },
        ClientRequest { request: RequestId, lowest_pending: RequestId, payload: Vec<u8>,
            created_at: i64 },
        ServerRequestAck { request: RequestId },
        CloseSession { reason: v1::ClientCloseReason },
        ConnectionClosed,
        Query { correlation: String, payload: Vec<u8>, created_at: i64 },
    }
    v1::RejectReason { NotLeader, SessionExpired, InvalidCapabilities, Other, .. }
    v1::RequestErrorReason { ResponseEvicted, .. }
    v1::ServerMessage {
        SessionCreated { session: String, nonce: Nonce },
        SessionContinued { nonce: Nonce },
        SessionRejected { reason: v1::RejectReason, nonce: Nonce, leader: Option<String> },
        SessionClosed { reason: v1::SessionCloseReason, leader: Option<String> },
        KeepAliveResponse { timestamp: i64 },
        ClientResponse { request: RequestId, payload: Vec<u8> },
        ServerRequest { request: RequestId, payload: Vec<u8>, created_at: i64 },
        RequestError { request: RequestId, reason: v1::RequestErrorReason },
        QueryResponse { correlation: String, payload: Vec<u8> },
    }
    v1::SessionCloseReason {
        Shutdown, NotLeaderAnymore, SessionError, ConnectionClosed, SessionExpired, ..
    }
    v2::ClientMessage {
        CreateSession { nonce: Nonce, creation_key: CreationKey, timeout_ms: u32,
            capabilities: Capabilities },
        KeepAlive { timestamp: i64 },
        Command { request: RequestId, lowest_pending: RequestId, payload: Vec<u8> },
        Acknowledge { up_to: RequestId },
        CloseSession,
        Void { request: RequestId, lowest_pending: RequestId },
        Query { correlation: u64, consistency: v2::Consistency, payload: Vec<u8> },
        TopologyRequest { nonce: Nonce },
        ..
    }
    v2::Consistency { Linearizable, Stale, .. }
    v2::Outcome {
        Success { payload: Vec<u8> },
        ApplicationError { code: u32, payload: Vec<u8> },
        Trapped { code: u8 },
        Conflict, Evicted,
        OutOfOrder { expected: RequestId },
        Overloaded { retry_after_ms: u32 },
        Migrating,
        NotLeader { leader: Option<v2::Member> },
        Fenced,
        TooLarge { bytes_max: u32 },
        Void, NoModule, Unknown, NoSession, ..
    }
    v2::RejectReason {
        NotLeader, SessionExpired, InvalidCapabilities, Other, Overloaded, TooManySessions, ..
    }
    v2::ServerMessage {
        SessionCreated { nonce: Nonce, session: SessionId, secret: SessionSecret,
            generation: Generation, timeout_ms: u32 },
        SessionContinued { nonce: Nonce, generation: Generation, last_executed: RequestId,
            highest_lowest_pending: RequestId, timeout_ms: u32 },
        SessionRejected { nonce: Nonce, reason: v2::RejectReason, leader: Option<v2::Member>,
            message: String },
        SessionClosed { reason: v2::SessionCloseReason, leader: Option<v2::Member> },
        KeepAliveResponse { timestamp: i64 },
        CommandResponse { request: RequestId, commit_index: Option<CommitIndex>,
            outcome: v2::Outcome },
        ServerRequest { request: RequestId, created_at: i64, payload: Vec<u8> },
        QueryResponse { correlation: u64, applied_index: LogIndex, outcome: v2::Outcome },
        Topology { nonce: Nonce, leader: Option<NodeId>, members: Vec<v2::Member> },
        TopologyChanged { leader: Option<NodeId>, members: Vec<v2::Member> },
    }
    v2::SessionCloseReason {
        Shutdown, NotLeaderAnymore, SessionError, Superseded, Expired, ClosedByModule, Slow,
        ProtocolError, ClosedByClient, ClosedByAdministrator, ..
    }
    CapabilitiesError {
        TooMany { count: usize },
        TextTooLong { bytes: usize },
        TooLong { bytes: usize },
        ..
    }
    DecodeError {
        FrameTooLong { bytes: usize, bytes_max: usize },
        Truncated { offset: usize, needed: usize, left: usize },
        LengthBeyondEnd { offset: usize, length: usize, left: usize },
        NegativeLength { offset: usize, length: i32 },
        BadSignature,
        UnsupportedVersion { version: u8 },
        UnknownTag { version: u8, tag: u8 },
        UnknownValue { field: &'static str, value: u8 },
        BadUtf8 { offset: usize },
        NegativeId { id: i64 },
        ZeroNonce, EmptyCapabilities, DuplicateCapability, EmptyCorrelation,
        TooMany { field: &'static str, count: usize, count_max: usize },
        TrailingBytes { bytes: usize },
        ..
    }
    EncodeError {
        TooLong { field: &'static str, length: usize, length_max: usize },
        IdOutOfRange { id: u64 },
        EmptyCapabilities, EmptyCorrelation, ..
    }
    Version { V1, V2, }
}

values! {
    limits::FRAME_BYTES_MAX: usize = 2_097_152;
    limits::COMMAND_BYTES_MAX: usize = 1_048_576;
    limits::RESPONSE_BYTES_MAX: usize = 1_048_576;
    limits::REQUEST_BYTES_MAX: usize = 1_048_576;
    limits::CAPABILITIES_MAX: usize = 128;
    limits::CAPABILITY_TEXT_BYTES_MAX: usize = 1_024;
    limits::CAPABILITIES_BYTES_MAX: usize = 16_384;
    limits::SESSION_PENDING_MAX: usize = 4_096;
    limits::SESSION_PENDING_BYTES_MAX: usize = 4_194_304;
    limits::REQUESTS_IN_FLIGHT_MAX: usize = 10;
    limits::MEMBERS_MAX: usize = 256;
    limits::MESSAGE_BYTES_MAX: usize = 1_024;
    SIGNATURE: [u8; 5];
    peek_version: fn(&[u8]) -> Result<Version, DecodeError>;
    CreationKey: fn([u8; 16]) -> CreationKey;
    Generation: fn(u64) -> Generation;
    LogIndex: fn(u64) -> LogIndex;
    NodeId: fn(u64) -> NodeId;
    RequestId: fn(u64) -> RequestId;
    SessionId: fn([u8; 16]) -> SessionId;
    SessionId::TEXT_BYTES: usize = 36;
    SessionSecret: fn([u8; 32]) -> SessionSecret;
    SessionSecret::NONE: SessionSecret;
}

methods! {
    v1::ClientMessage {
        fn decode(frame: &[u8]) -> Result<This, DecodeError>;
        fn encode(this: &This) -> Result<Vec<u8>, EncodeError>;
    }
    v1::RejectReason { const fn byte(this: This) -> u8; }
    v1::RequestErrorReason { const fn byte(this: This) -> u8; }
    v1::ServerMessage {
        fn decode(frame: &[u8]) -> Result<This, DecodeError>;
        fn encode(this: &This) -> Result<Vec<u8>, EncodeError>;
    }
    v1::SessionCloseReason { const fn byte(this: This) -> u8; }
    v2::ClientMessage {
        fn decode(frame: &[u8]) -> Result<This, DecodeError>;
        fn encode(this: &This) -> Result<Vec<u8>, EncodeError>;
        fn name(this: &This) -> &'static str;
    }
    v2::Consistency { const fn byte(this: This) -> u8; }
    v2::Outcome {
        fn is_final(this: &This) -> bool;
        fn is_retryable(this: &This) -> bool;
    }
    v2::RejectReason { const fn byte(this: This) -> u8; }
    v2::ServerMessage {
        fn decode(frame: &[u8]) -> Result<This, DecodeError>;
        fn encode(this: &This) -> Result<Vec<u8>, EncodeError>;
        fn name(this: &This) -> &'static str;
    }
    v2::SessionCloseReason { const fn byte(this: This) -> u8; }
    Capabilities { fn check(this: &This) -> Result<(), CapabilitiesError>; }
    Version { const fn byte(this: This) -> u8; }
    Generation { const fn get(this: This) -> u64; }
    LogIndex { const fn get(this: This) -> u64; }
    NodeId { const fn get(this: This) -> u64; }
    Nonce {
        const fn new(number: i64) -> Option<This>;
        const fn get(this: This) -> i64;
    }
    RequestId { const fn get(this: This) -> u64; }
    SessionSecret { fn is_none(this: &This) -> bool; }
}

traits! {
    [AutoTraits + Copy + Debug + Eq] for v1::ClientCloseReason, v1::RejectReason,
        v1::RequestErrorReason, v1::SessionCloseReason, v2::RejectReason, v2::SessionCloseReason,
        SessionSecret;
    [AutoTraits + Clone + Debug + Eq] for v1::ClientMessage, v1::ServerMessage, v2::ClientMessage,
        v2::Outcome, v2::ServerMessage, v2::Member;
    [AutoTraits + Copy + Debug + Default + Eq] for v2::Consistency;
    [AutoTraits + Clone + Debug + Default + Eq + FromIterator<(&'static str, String)>] for
        Capabilities;
    [AutoTraits + Copy + Eq + Error] for CapabilitiesError, ParseSessionIdError;
    [AutoTraits + Clone + Eq + Error] for DecodeError, EncodeError;
    [AutoTraits + Copy + Debug + Hash + Ord] for Version, CreationKey;
    [Into<LogIndex>] for CommitIndex;
    [From<Generation> + From<LogIndex> + From<NodeId> + From<RequestId>] for u64;
    [AutoTraits + Copy + Debug + Default + Display + From<u64> + Hash + Ord] for Generation,
        LogIndex, NodeId, RequestId;
    [AutoTraits + Copy + Debug + Display + Eq + Hash] for Nonce;
    [AutoTraits + Copy + Debug + Display + FromStr<Err = ParseSessionIdError> + Hash + Ord] for
        SessionId;
}

const _: fn(v2::ClientMessage) -> Option<(SessionId, SessionSecret, Nonce)> =
    |message| match message {
        v2::ClientMessage::ContinueSession { session, secret, nonce, .. } => {
            Some((session, secret, nonce))
        }
        _ => None,
    };

#[test]
fn old_names_give_the_bytes_on_the_wire() {
    let query = v2::ClientMessage::Query {
        correlation: 0,
        consistency: v2::Consistency::Stale,
        payload: vec![],
    };
    let frame = query.encode().expect("the query is short");
    assert_eq!(frame[..5], SIGNATURE);
    assert_eq!([frame[5], frame[15]], [Version::V2.byte(), v2::Consistency::Stale.byte()]);
    assert_eq!(SessionId([7; 16]).to_string().len(), SessionId::TEXT_BYTES);
    let reasons = [
        v1::RequestErrorReason::ResponseEvicted.byte(),
        v1::RejectReason::Other.byte(),
        v1::SessionCloseReason::SessionExpired.byte(),
        v2::RejectReason::TooManySessions.byte(),
        v2::SessionCloseReason::ClosedByAdministrator.byte(),
    ];
    assert_eq!(reasons, [1, 4, 5, 6, 10]);
}
