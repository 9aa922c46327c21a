//! Tests version 2 of the protocol against golden bytes.
//!
//! A separate encoder produced them from the layouts in `src/v2.rs`. After the first release they never change:
//! a new format then needs a new version of the protocol.

use quorate_protocol::{
    Capabilities, CreationKey, DecodeError, Generation, LogIndex, NodeId, Nonce, RequestId,
    SessionId, SessionSecret,
    v2::{
        ClientMessage, Consistency, KeyLifetime, Member, Outcome, ReceivedRequest, RejectReason,
        ServerMessage, SessionClaim, SessionCloseReason,
    },
};
use serde_json::Value;

use crate::support::{check_golden, from_hex};

/// The time in the golden messages, in milliseconds since the Unix epoch.
const TIMESTAMP: i64 = 1_705_680_000_000;
const SESSION: SessionId = SessionId([
    0x10, 0x11, 0x12, 0x13, 0x14, 0x15, 0x16, 0x17, 0x18, 0x19, 0x1a, 0x1b, 0x1c, 0x1d, 0x1e, 0x1f,
]);

fn nonce(number: i64) -> Nonce {
    Nonce::new(number).unwrap()
}

fn secret() -> SessionSecret {
    SessionSecret(std::array::from_fn(|at| 0x20 + u8::try_from(at).unwrap()))
}

fn payload() -> Vec<u8> {
    b"test-payload".to_vec()
}

fn member() -> Member {
    Member {
        node: NodeId(1),
        client: "tcp://10.0.0.1:7001".into(),
        admin: "http://10.0.0.1:7080".into(),
    }
}

fn client_messages() -> Vec<(&'static str, ClientMessage)> {
    use ClientMessage as M;
    let request = RequestId(100);
    let lowest_pending = RequestId(98);
    vec![
        (
            "CreateSession",
            M::CreateSession {
                nonce: nonce(42),
                creation_key: CreationKey(std::array::from_fn(|at| {
                    0xf0 + u8::try_from(at).unwrap()
                })),
                timeout_ms: 30_000,
                capabilities: Capabilities::from_iter([
                    ("capability1", "value1"),
                    ("capability2", "value2"),
                ]),
            },
        ),
        (
            "CreateSessionPlain",
            M::CreateSession {
                nonce: nonce(-1),
                creation_key: CreationKey([0; 16]),
                timeout_ms: 0,
                capabilities: Capabilities::default(),
            },
        ),
        (
            "ContinueSession",
            M::ContinueSession {
                session: SESSION,
                secret: secret(),
                nonce: nonce(42),
                received: Some(ReceivedRequest { request, created_at: TIMESTAMP }),
            },
        ),
        (
            "ContinueSessionNoSecret",
            M::ContinueSession {
                session: SESSION,
                secret: SessionSecret::NONE,
                nonce: nonce(i64::MIN),
                received: None,
            },
        ),
        ("KeepAlive", M::KeepAlive { timestamp: TIMESTAMP }),
        ("Command", M::Command { request, lowest_pending, payload: payload() }),
        (
            "CommandEmpty",
            M::Command {
                request: RequestId(u64::MAX),
                lowest_pending: RequestId(0),
                payload: vec![],
            },
        ),
        ("Acknowledge", M::Acknowledge { up_to: request }),
        ("CloseSession", M::CloseSession),
        ("Void", M::Void { request, lowest_pending }),
        (
            "Query",
            M::Query { correlation: 7, consistency: Consistency::Linearizable, payload: payload() },
        ),
        (
            "QueryStale",
            M::Query { correlation: 7, consistency: Consistency::Stale, payload: payload() },
        ),
        ("TopologyRequest", M::TopologyRequest { nonce: nonce(42) }),
        (
            "KeyedCommand",
            M::KeyedCommand {
                correlation: 7,
                key: [0x30; 16],
                lifetime: KeyLifetime::Hours,
                fingerprint: [0x31; 16],
                module: [0x32; 32],
                session: Some(SessionClaim { session: SESSION, secret: secret() }),
                payload: payload(),
            },
        ),
        (
            "KeyedCommandNoSession",
            M::KeyedCommand {
                correlation: 7,
                key: [0x30; 16],
                lifetime: KeyLifetime::Minutes,
                fingerprint: [0x31; 16],
                module: [0x32; 32],
                session: None,
                payload: payload(),
            },
        ),
        ("ActFor", M::ActFor { client: "billing".into() }),
    ]
}

/// Returns the messages from nodes that open, keep and close a session.
fn session_messages() -> Vec<(&'static str, ServerMessage)> {
    use ServerMessage as M;
    let rejected = |reason| M::SessionRejected {
        nonce: nonce(42),
        reason,
        leader: None,
        message: "потому".into(),
    };
    let closed = |reason| M::SessionClosed { reason, leader: None };
    vec![
        (
            "SessionCreated",
            M::SessionCreated {
                nonce: nonce(42),
                session: SESSION,
                secret: secret(),
                generation: Generation(1),
                timeout_ms: 30_000,
            },
        ),
        (
            "SessionContinued",
            M::SessionContinued {
                nonce: nonce(42),
                generation: Generation(3),
                last_executed: RequestId(100),
                highest_lowest_pending: RequestId(98),
                timeout_ms: 30_000,
            },
        ),
        (
            "SessionRejectedNotLeader",
            M::SessionRejected {
                nonce: nonce(42),
                reason: RejectReason::NotLeader,
                leader: Some(member()),
                message: String::new(),
            },
        ),
        ("SessionRejectedSessionExpired", rejected(RejectReason::SessionExpired)),
        ("SessionRejectedInvalidCapabilities", rejected(RejectReason::InvalidCapabilities)),
        ("SessionRejectedOther", rejected(RejectReason::Other)),
        ("SessionRejectedOverloaded", rejected(RejectReason::Overloaded)),
        ("SessionRejectedTooManySessions", rejected(RejectReason::TooManySessions)),
        ("SessionRejectedHistoryLost", rejected(RejectReason::HistoryLost)),
        ("SessionClosedShutdown", closed(SessionCloseReason::Shutdown)),
        (
            "SessionClosedNotLeaderAnymore",
            M::SessionClosed {
                reason: SessionCloseReason::NotLeaderAnymore,
                leader: Some(member()),
            },
        ),
        ("SessionClosedSessionError", closed(SessionCloseReason::SessionError)),
        ("SessionClosedSuperseded", closed(SessionCloseReason::Superseded)),
        ("SessionClosedExpired", closed(SessionCloseReason::Expired)),
        ("SessionClosedClosedByModule", closed(SessionCloseReason::ClosedByModule)),
        ("SessionClosedSlow", closed(SessionCloseReason::Slow)),
        ("SessionClosedProtocolError", closed(SessionCloseReason::ProtocolError)),
        ("SessionClosedClosedByClient", closed(SessionCloseReason::ClosedByClient)),
        ("SessionClosedClosedByAdministrator", closed(SessionCloseReason::ClosedByAdministrator)),
        ("KeepAliveResponse", M::KeepAliveResponse { timestamp: TIMESTAMP }),
    ]
}

/// Returns the remaining messages from nodes: responses, a request to the client, and the list of members.
fn other_server_messages() -> Vec<(&'static str, ServerMessage)> {
    use ServerMessage as M;
    let committed_at = |commit_index, outcome| M::CommandResponse {
        request: RequestId(100),
        commit_index: Some(LogIndex(commit_index)),
        outcome,
    };
    // These outcomes come without the index of a log entry.
    let refused =
        |outcome| M::CommandResponse { request: RequestId(100), commit_index: None, outcome };
    let success = Outcome::Success { payload: payload() };
    vec![
        ("CommandSuccess", committed_at(1234, success.clone())),
        (
            "CommandApplicationError",
            committed_at(1234, Outcome::ApplicationError { code: 404, payload: payload() }),
        ),
        ("CommandTrapped", committed_at(1234, Outcome::Trapped { code: 5 })),
        ("CommandConflict", refused(Outcome::Conflict)),
        ("CommandEvicted", refused(Outcome::Evicted)),
        ("CommandOutOfOrder", refused(Outcome::OutOfOrder { expected: RequestId(99) })),
        ("CommandOverloaded", refused(Outcome::Overloaded { retry_after_ms: 250 })),
        ("CommandMigrating", refused(Outcome::Migrating)),
        ("CommandNotLeader", refused(Outcome::NotLeader { leader: Some(member()) })),
        ("CommandNotLeaderUnknown", refused(Outcome::NotLeader { leader: None })),
        ("CommandFenced", refused(Outcome::Fenced)),
        ("CommandTooLarge", refused(Outcome::TooLarge { bytes_max: 1 << 20 })),
        ("CommandVoid", committed_at(1234, Outcome::Void)),
        ("CommandNoModule", refused(Outcome::NoModule)),
        ("CommandUnknown", refused(Outcome::Unknown)),
        ("CommandNoSession", refused(Outcome::NoSession)),
        ("CommandForbidden", refused(Outcome::Forbidden)),
        (
            "ServerRequest",
            M::ServerRequest { request: RequestId(1), created_at: TIMESTAMP, payload: payload() },
        ),
        (
            "QueryResponse",
            M::QueryResponse { correlation: 7, applied_index: LogIndex(1234), outcome: success },
        ),
        (
            "QueryNoSession",
            M::QueryResponse {
                correlation: 7,
                applied_index: LogIndex(0),
                outcome: Outcome::NoSession,
            },
        ),
        (
            "Topology",
            M::Topology {
                nonce: nonce(42),
                leader: Some(NodeId(1)),
                members: vec![
                    member(),
                    Member {
                        node: NodeId(2),
                        client: "tcp://[::1]:7001".into(),
                        admin: String::new(),
                    },
                ],
            },
        ),
        ("TopologyNoLeader", M::Topology { nonce: nonce(42), leader: None, members: vec![] }),
        (
            "TopologyChanged",
            M::TopologyChanged { leader: Some(NodeId(1)), members: vec![member()] },
        ),
    ]
}

/// Returns responses with the outcomes that are newer than the golden file, each with its name and its golden bytes.
fn later_outcomes() -> Vec<(&'static str, ServerMessage, &'static str)> {
    let refused = |outcome| ServerMessage::CommandResponse {
        request: RequestId(100),
        commit_index: None,
        outcome,
    };
    vec![
        (
            "CommandDiskFull",
            refused(Outcome::DiskFull { retry_after_ms: 250 }),
            "7a7261667402060000000000000064000000000000000010000000fa",
        ),
        (
            "CommandTooManyKeys",
            refused(Outcome::TooManyKeys { retry_after_ms: 250 }),
            "7a7261667402060000000000000064000000000000000011000000fa",
        ),
        (
            "CommandForgotten",
            refused(Outcome::Forgotten),
            "7a7261667402060000000000000064000000000000000012",
        ),
    ]
}

/// Returns the hex of each message by its name. `direction` is the sender: `client` or `server`.
fn golden(direction: &str) -> serde_json::Map<String, Value> {
    let golden: Value = serde_json::from_str(include_str!("../golden/quorate-v2.json")).unwrap();
    golden[direction].as_object().unwrap().clone()
}

#[test]
fn version_2_client_messages_have_their_golden_bytes() {
    // `check_golden` compares in both directions. It returns the result of decoding the frame with four more bytes.
    let golden = golden("client");
    let messages = client_messages();
    assert_eq!(messages.len(), golden.len());
    for (name, message) in messages {
        let hex = golden[name].as_str().unwrap();
        let with_trailing_bytes =
            check_golden(name, &message, hex, ClientMessage::decode, ClientMessage::encode);
        assert_eq!(with_trailing_bytes, Err(DecodeError::TrailingBytes { bytes: 4 }), "{name}");
    }
}

#[test]
fn version_2_server_messages_have_their_golden_bytes() {
    let golden = golden("server");
    let messages = [session_messages(), other_server_messages()].concat();
    assert_eq!(messages.len(), golden.len());
    for (name, message) in messages {
        let hex = golden[name].as_str().unwrap();
        let with_trailing_bytes =
            check_golden(name, &message, hex, ServerMessage::decode, ServerMessage::encode);
        assert_eq!(with_trailing_bytes, Err(DecodeError::TrailingBytes { bytes: 4 }), "{name}");
    }
}

#[test]
fn later_outcomes_have_their_golden_bytes() {
    for (name, message, hex) in later_outcomes() {
        let with_trailing_bytes =
            check_golden(name, &message, hex, ServerMessage::decode, ServerMessage::encode);
        assert_eq!(with_trailing_bytes, Err(DecodeError::TrailingBytes { bytes: 4 }), "{name}");
    }
}

#[test]
fn invalid_version_2_frames_are_refused() {
    // The first argument is the tag. From clients, 1 is `CreateSession`, 4 `Command`, 8 `Query` and 9
    // `TopologyRequest`. From nodes, 4 is `SessionClosed`, 6 `CommandResponse` and 9 `Topology`.
    let header = |tag: u8| [b"zraft\x02".as_slice(), &[tag]].concat();
    let from_client = |tag, fields: &[u8]| ClientMessage::decode(&[&header(tag), fields].concat());
    let from_node = |tag, fields: &[u8]| ServerMessage::decode(&[&header(tag), fields].concat());

    assert_eq!(from_client(0, &[]), Err(DecodeError::UnknownTag { version: 2, tag: 0 }));
    assert_eq!(from_client(12, &[]), Err(DecodeError::UnknownTag { version: 2, tag: 12 }));
    assert_eq!(from_node(11, &[]), Err(DecodeError::UnknownTag { version: 2, tag: 11 }));
    assert_eq!(from_client(9, &[0; 8]), Err(DecodeError::ZeroNonce));
    // The correlation 7, the consistency 2, and an empty payload.
    assert_eq!(
        from_client(8, b"\0\0\0\0\0\0\0\x07\x02\0\0\0\0"),
        Err(DecodeError::UnknownValue { field: "consistency", value: 2 })
    );
    // Two ids, and the length of a payload that is missing. It would begin at 27, after the header of 7 bytes.
    assert_eq!(
        from_client(4, &[[0; 16].as_slice(), &[0xff; 4]].concat()),
        Err(DecodeError::LengthBeyondEnd { offset: 27, length: 0xffff_ffff, left: 0 })
    );
    // The nonce, creation key and timeout of a `CreateSession`. Its capabilities follow: first a=x and a=y,
    // and then only a count. The first name would begin at 37, after the header, these 28 bytes and the count.
    let create = [[1; 8].as_slice(), &[0; 20]].concat();
    assert_eq!(
        from_client(1, &[create.as_slice(), b"\0\x02\0\x01a\0\x01x\0\x01a\0\x01y"].concat()),
        Err(DecodeError::DuplicateCapability)
    );
    assert_eq!(
        from_client(1, &[create.as_slice(), b"\xff\xff"].concat()),
        Err(DecodeError::Truncated { offset: 37, needed: 2, left: 0 })
    );
    // The reason, and the byte that says whether a leader follows, which must be 0 or 1.
    assert_eq!(
        from_node(4, &[1, 2]),
        Err(DecodeError::UnknownValue { field: "presence of a leader", value: 2 })
    );
    // The id of the command, its log index, and the kind of its outcome.
    assert_eq!(
        from_node(6, &[[0; 16].as_slice(), &[99]].concat()),
        Err(DecodeError::UnknownValue { field: "outcome", value: 99 })
    );
    // The nonce, the leader, and the number of members, which is 0x0101 or 257.
    assert_eq!(
        from_node(9, &[[1; 16].as_slice(), b"\x01\x01"].concat()),
        Err(DecodeError::TooMany { field: "members", count: 257, count_max: 256 })
    );
    assert_eq!(
        ClientMessage::decode(&[0; (2 << 20) + 1]),
        Err(DecodeError::FrameTooLong { bytes: (2 << 20) + 1, bytes_max: 2 << 20 })
    );
    assert_eq!(
        ClientMessage::decode(b"zraft\x01\x07"),
        Err(DecodeError::UnsupportedVersion { version: 1 })
    );
}

#[test]
fn outcomes_are_final_or_retryable_or_need_a_void() {
    let later = later_outcomes().into_iter().map(|(name, message, _)| (name, message));
    for (name, message) in other_server_messages().into_iter().chain(later) {
        let (ServerMessage::CommandResponse { outcome, .. }
        | ServerMessage::QueryResponse { outcome, .. }) = message
        else {
            continue;
        };
        let (is_final, is_retryable) = match outcome {
            Outcome::Success { .. }
            | Outcome::ApplicationError { .. }
            | Outcome::Trapped { .. }
            | Outcome::Conflict
            | Outcome::Evicted
            | Outcome::Void
            | Outcome::Forgotten => (true, false),
            // The client can only abandon such a command, with the message `Void`.
            Outcome::TooLarge { .. } | Outcome::NoModule | Outcome::Forbidden => (false, false),
            _ => (false, true),
        };
        assert_eq!(
            (outcome.is_final(), outcome.is_retryable()),
            (is_final, is_retryable),
            "{name}"
        );
    }
}

/// ed451dc is the commit of release 0.1.0, whose `ContinueSession` lacks the field `received`. All other frames are the
/// same as today.
#[test]
fn frames_of_release_ed451dc_keep_their_meaning() {
    let old: Value =
        serde_json::from_str(include_str!("../../../tests/releases/0.1.0/protocol.json")).unwrap();
    let today = golden("server");
    for (name, hex) in old["server"].as_object().unwrap() {
        assert_eq!(hex, &today[name], "{name}");
    }
    let messages = client_messages();
    for (name, hex) in old["client"].as_object().unwrap() {
        let (_, mut expected) = messages.iter().find(|(known, _)| known == name).unwrap().clone();
        if let ClientMessage::ContinueSession { received, .. } = &mut expected {
            *received = None;
        }
        assert_eq!(ClientMessage::decode(&from_hex(hex.as_str().unwrap())), Ok(expected), "{name}");
    }
}

/// A *revision* says which additions to version 2 a client knows. In place of a newer outcome, a client gets
/// one that its revision has.
#[test]
fn too_many_keys_is_known_from_revision_3_on() {
    use quorate_protocol::v2::Revision;
    let outcome = Outcome::TooManyKeys { retry_after_ms: 7 };
    assert_eq!(
        Revision(2).known_outcome(outcome.clone()),
        Outcome::Overloaded { retry_after_ms: 7 }
    );
    let outcome = Revision(3).known_outcome(outcome);
    let message = ServerMessage::QueryResponse { correlation: 1, applied_index: 0.into(), outcome };
    let frame = message.encode().unwrap();
    // The kind of the outcome, and then `retry_after_ms`.
    assert!(frame.ends_with(&[17, 0, 0, 0, 7]), "{frame:?}");
    assert_eq!(ServerMessage::decode(&frame), Ok(message));
}
