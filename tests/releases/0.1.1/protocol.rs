//! Every public item of release 386b63d.

#![deny(deprecated)]

use std::{
    error::Error,
    fmt::{Debug, Display},
    hash::Hash,
    str::FromStr,
};

use quorate_protocol::*;

use crate::declare::AutoTraits;

structs! {
    v2::ReceivedRequest { request: RequestId, created_at: i64 }
    v2::SessionClaim { session: SessionId, secret: SessionSecret }
    v2::Member { node: NodeId, client: String, admin: String }
}

enums! {
    v1::ClientCloseReason { ClientShutdown = 1, .. }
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
    v1::RejectReason { NotLeader = 1, SessionExpired = 2, InvalidCapabilities = 3, Other = 4, .. }
    v1::RequestErrorReason { ResponseEvicted = 1, .. }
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
        Shutdown = 1, NotLeaderAnymore = 2, SessionError = 3, ConnectionClosed = 4,
        SessionExpired = 5, ..
    }
    v2::ClientMessage {
        CreateSession { nonce: Nonce, creation_key: CreationKey, timeout_ms: u32,
            capabilities: Capabilities },
        ContinueSession { session: SessionId, secret: SessionSecret, nonce: Nonce,
            received: Option<v2::ReceivedRequest> },
        KeepAlive { timestamp: i64 },
        Command { request: RequestId, lowest_pending: RequestId, payload: Vec<u8> },
        Acknowledge { up_to: RequestId },
        CloseSession,
        Void { request: RequestId, lowest_pending: RequestId },
        Query { correlation: u64, consistency: v2::Consistency, payload: Vec<u8> },
        TopologyRequest { nonce: Nonce },
        KeyedCommand { correlation: u64, key: [u8; 16], lifetime: v2::KeyLifetime, fingerprint: [u8;
            16], module: [u8; 32], session: Option<v2::SessionClaim>, payload: Vec<u8> },
        ActFor { client: String },
    }
    v2::Consistency { Linearizable = 0, Stale = 1, .. }
    v2::KeyLifetime { Minutes = 1, Hours = 2, .. }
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
        Void, NoModule, Unknown, NoSession, Forbidden, ..
    }
    v2::RejectReason {
        NotLeader = 1, SessionExpired = 2, InvalidCapabilities = 3, Other = 4, Overloaded = 5,
        TooManySessions = 6, HistoryLost = 7, ..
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
        Shutdown = 1, NotLeaderAnymore = 2, SessionError = 3, Superseded = 4, Expired = 5,
        ClosedByModule = 6, Slow = 7, ProtocolError = 8, ClosedByClient = 9,
        ClosedByAdministrator = 10, ..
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
    Version { V1 = 1, V2 = 2, }
}

values! {
    limits::FRAME_BYTES_MAX: usize = 2_097_152;
    limits::COMMAND_BYTES_MAX: usize = 1_048_576;
    limits::REQUEST_BYTES_MAX: usize = 1_048_576;
    limits::CAPABILITIES_MAX: usize = 128;
    limits::CAPABILITY_TEXT_BYTES_MAX: usize = 1_024;
    limits::CAPABILITIES_BYTES_MAX: usize = 16_384;
    limits::SESSION_PENDING_MAX: usize = 4_096;
    limits::SESSION_PENDING_BYTES_MAX: usize = 4_194_304;
    limits::REQUESTS_IN_FLIGHT_MAX: usize = 10;
    limits::MEMBERS_MAX: usize = 256;
    peek_version: fn(&[u8]) -> Result<Version, DecodeError>;
    CreationKey: fn([u8; 16]) -> CreationKey;
    Generation: fn(u64) -> Generation;
    LogIndex: fn(u64) -> LogIndex;
    NodeId: fn(u64) -> NodeId;
    ParseSessionIdError: ParseSessionIdError;
    RequestId: fn(u64) -> RequestId;
    SessionId: fn([u8; 16]) -> SessionId;
    SessionSecret: fn([u8; 32]) -> SessionSecret;
    SessionSecret::NONE: SessionSecret;
}

methods! {
    v1::ClientMessage {
        fn decode(frame: &[u8]) -> Result<This, DecodeError>;
        fn encode(this: &This) -> Result<Vec<u8>, EncodeError>;
    }
    v1::ServerMessage {
        fn decode(frame: &[u8]) -> Result<This, DecodeError>;
        fn encode(this: &This) -> Result<Vec<u8>, EncodeError>;
    }
    v2::ClientMessage {
        fn decode(frame: &[u8]) -> Result<This, DecodeError>;
        fn encode(this: &This) -> Result<Vec<u8>, EncodeError>;
        fn name(this: &This) -> &'static str;
    }
    v2::Outcome {
        fn is_final(this: &This) -> bool;
        fn is_retryable(this: &This) -> bool;
    }
    v2::ServerMessage {
        fn decode(frame: &[u8]) -> Result<This, DecodeError>;
        fn encode(this: &This) -> Result<Vec<u8>, EncodeError>;
        fn name(this: &This) -> &'static str;
    }
    Capabilities { fn check(this: &This) -> Result<(), CapabilitiesError>; }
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
        v1::RequestErrorReason, v1::SessionCloseReason, v2::KeyLifetime, v2::ReceivedRequest,
        v2::SessionClaim, v2::RejectReason, v2::SessionCloseReason, SessionSecret;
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
