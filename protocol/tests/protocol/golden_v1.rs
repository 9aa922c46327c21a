//! Tests version 1 of the protocol against golden bytes. zio-raft, the Scala library that defined this version,
//! produced them.
//!
//! In hex, a frame begins with `7a72616674` ("zraft"), the version and the tag of the message.

use quorate_protocol::{
    Capabilities, DecodeError, Nonce, RequestId,
    v1::{
        ClientCloseReason, ClientMessage, RejectReason, RequestErrorReason, ServerMessage,
        SessionCloseReason,
    },
};
use serde_json::Value;

use crate::support::{check_golden, from_hex};

/// The time in the golden messages, in milliseconds since the Unix epoch.
const TIMESTAMP: i64 = 1_705_680_000_000;

/// Returns the golden file. Its `fixtures` have the hex of each message that is defined below, by name. Its list
/// `extra` has further messages, each with its direction (`dir`), `type`, fields (`args`) and `hex`.
fn golden() -> Value {
    serde_json::from_str(include_str!("../golden/zio-raft-v1.json")).unwrap()
}

fn nonce(number: i64) -> Nonce {
    Nonce::new(number).unwrap()
}

fn client_fixtures() -> Vec<(&'static str, ClientMessage)> {
    let payload = b"test-payload".to_vec();
    vec![
        (
            "CreateSession",
            ClientMessage::CreateSession {
                capabilities: Capabilities::from_iter([
                    ("capability1", "value1"),
                    ("capability2", "value2"),
                ]),
                nonce: nonce(42),
            },
        ),
        (
            "ContinueSession",
            ClientMessage::ContinueSession { session: "test-session-123".into(), nonce: nonce(42) },
        ),
        ("KeepAlive", ClientMessage::KeepAlive { timestamp: TIMESTAMP }),
        (
            "ClientRequest",
            ClientMessage::ClientRequest {
                request: RequestId(100),
                lowest_pending: RequestId(100),
                payload: payload.clone(),
                created_at: TIMESTAMP,
            },
        ),
        (
            "Query",
            ClientMessage::Query { correlation: "corr-123".into(), payload, created_at: TIMESTAMP },
        ),
        ("ServerRequestAck", ClientMessage::ServerRequestAck { request: RequestId(100) }),
        ("CloseSession", ClientMessage::CloseSession { reason: ClientCloseReason::ClientShutdown }),
        ("ConnectionClosed", ClientMessage::ConnectionClosed),
    ]
}

fn server_fixtures() -> Vec<(&'static str, ServerMessage)> {
    let payload = b"test-payload".to_vec();
    let leader = Some("node-1".to_owned());
    vec![
        (
            "SessionCreated",
            ServerMessage::SessionCreated { session: "test-session-123".into(), nonce: nonce(42) },
        ),
        ("SessionContinued", ServerMessage::SessionContinued { nonce: nonce(42) }),
        (
            "SessionRejected",
            ServerMessage::SessionRejected {
                reason: RejectReason::NotLeader,
                nonce: nonce(42),
                leader: leader.clone(),
            },
        ),
        (
            "SessionRejectedNoLeader",
            ServerMessage::SessionRejected {
                reason: RejectReason::InvalidCapabilities,
                nonce: nonce(42),
                leader: None,
            },
        ),
        (
            "SessionClosed",
            ServerMessage::SessionClosed { reason: SessionCloseReason::Shutdown, leader },
        ),
        ("KeepAliveResponse", ServerMessage::KeepAliveResponse { timestamp: TIMESTAMP }),
        (
            "ClientResponse",
            ServerMessage::ClientResponse { request: RequestId(100), payload: payload.clone() },
        ),
        (
            "QueryResponse",
            ServerMessage::QueryResponse {
                correlation: "corr-123".into(),
                payload: payload.clone(),
            },
        ),
        (
            "ServerRequest",
            ServerMessage::ServerRequest {
                request: RequestId(100),
                payload,
                created_at: TIMESTAMP,
            },
        ),
        (
            "RequestError",
            ServerMessage::RequestError {
                request: RequestId(100),
                reason: RequestErrorReason::ResponseEvicted,
            },
        ),
    ]
}

/// Checks that a message has these bytes, and that the decoder ignores further bytes after them.
#[track_caller]
fn check_client(name: &str, message: ClientMessage, hex: &str) {
    let with_trailing_bytes =
        check_golden(name, &message, hex, ClientMessage::decode, ClientMessage::encode);
    assert_eq!(with_trailing_bytes, Ok(message), "{name} with bytes after the message");
}

/// Like [`check_client`], for a message from a node.
#[track_caller]
fn check_server(name: &str, message: ServerMessage, hex: &str) {
    let with_trailing_bytes =
        check_golden(name, &message, hex, ServerMessage::decode, ServerMessage::encode);
    assert_eq!(with_trailing_bytes, Ok(message), "{name} with bytes after the message");
}

#[test]
fn version_1_messages_have_the_bytes_of_zio_raft() {
    let golden = golden();
    let fixtures = golden["fixtures"].as_object().unwrap();
    let client = client_fixtures();
    let server = server_fixtures();
    assert_eq!(client.len() + server.len(), fixtures.len());
    for (name, message) in client {
        check_client(name, message, fixtures[name].as_str().unwrap());
    }
    for (name, message) in server {
        check_server(name, message, fixtures[name].as_str().unwrap());
    }
}

#[test]
fn version_1_messages_with_unusual_values_have_the_bytes_of_zio_raft() {
    let golden = golden();
    let extras = golden["extra"].as_array().unwrap();
    assert_eq!(extras.len(), 33);
    for (at, extra) in extras.iter().enumerate() {
        let kind = extra["type"].as_str().unwrap();
        let name = format!("extra {at}, {kind}");
        let args = MessageArgs(extra["args"].as_array().unwrap());
        let hex = extra["hex"].as_str().unwrap();
        match extra["dir"].as_str().unwrap() {
            "client" => check_client(&name, args.client_message(kind), hex),
            _ => check_server(&name, args.server_message(kind), hex),
        }
    }
}

/// Fields of a message in the golden file, by position. Numbers above 2^53 are strings, and payloads are hex.
struct MessageArgs<'a>(&'a [Value]);

impl MessageArgs<'_> {
    fn number(&self, at: usize) -> i64 {
        let value = &self.0[at];
        value.as_i64().unwrap_or_else(|| value.as_str().unwrap().parse().unwrap())
    }

    fn request(&self, at: usize) -> RequestId {
        RequestId(self.number(at).try_into().unwrap())
    }

    fn nonce(&self, at: usize) -> Nonce {
        nonce(self.number(at))
    }

    fn text(&self, at: usize) -> String {
        self.0[at].as_str().unwrap().into()
    }

    fn payload(&self, at: usize) -> Vec<u8> {
        from_hex(&self.text(at))
    }

    fn leader(&self, at: usize) -> Option<String> {
        self.0[at].as_str().map(Into::into)
    }

    fn client_message(&self, kind: &str) -> ClientMessage {
        match kind {
            "CreateSession" => ClientMessage::CreateSession {
                capabilities: self.0[0]
                    .as_array()
                    .unwrap()
                    .iter()
                    .map(|pair| (pair[0].as_str().unwrap(), pair[1].as_str().unwrap()))
                    .collect(),
                nonce: self.nonce(1),
            },
            "ContinueSession" => {
                ClientMessage::ContinueSession { session: self.text(0), nonce: self.nonce(1) }
            }
            "KeepAlive" => ClientMessage::KeepAlive { timestamp: self.number(0) },
            "ClientRequest" => ClientMessage::ClientRequest {
                request: self.request(0),
                lowest_pending: self.request(1),
                payload: self.payload(2),
                created_at: self.number(3),
            },
            "Query" => ClientMessage::Query {
                correlation: self.text(0),
                payload: self.payload(1),
                created_at: self.number(2),
            },
            "ServerRequestAck" => ClientMessage::ServerRequestAck { request: self.request(0) },
            other => panic!("a client message {other} is unknown"),
        }
    }

    fn server_message(&self, kind: &str) -> ServerMessage {
        match kind {
            "SessionCreated" => {
                ServerMessage::SessionCreated { session: self.text(0), nonce: self.nonce(1) }
            }
            "SessionContinued" => ServerMessage::SessionContinued { nonce: self.nonce(0) },
            "SessionRejected" => ServerMessage::SessionRejected {
                reason: match self.number(0) {
                    1 => RejectReason::NotLeader,
                    2 => RejectReason::SessionExpired,
                    3 => RejectReason::InvalidCapabilities,
                    _ => RejectReason::Other,
                },
                nonce: self.nonce(1),
                leader: self.leader(2),
            },
            "SessionClosed" => ServerMessage::SessionClosed {
                reason: match self.number(0) {
                    1 => SessionCloseReason::Shutdown,
                    2 => SessionCloseReason::NotLeaderAnymore,
                    3 => SessionCloseReason::SessionError,
                    4 => SessionCloseReason::ConnectionClosed,
                    _ => SessionCloseReason::SessionExpired,
                },
                leader: self.leader(1),
            },
            "KeepAliveResponse" => ServerMessage::KeepAliveResponse { timestamp: self.number(0) },
            "ClientResponse" => {
                ServerMessage::ClientResponse { request: self.request(0), payload: self.payload(1) }
            }
            "QueryResponse" => {
                ServerMessage::QueryResponse { correlation: self.text(0), payload: self.payload(1) }
            }
            "ServerRequest" => ServerMessage::ServerRequest {
                request: self.request(0),
                payload: self.payload(1),
                created_at: self.number(2),
            },
            "RequestError" => ServerMessage::RequestError {
                request: self.request(0),
                reason: RequestErrorReason::ResponseEvicted,
            },
            other => panic!("a server message {other} is unknown"),
        }
    }
}

#[test]
fn invalid_version_1_frames_are_refused() {
    // The tags are 01 for `CreateSession`, 02 `ContinueSession`, 05 `ServerRequestAck`, 06 `CloseSession`, 07
    // `ConnectionClosed` and 08 `Query`. Spaces in the hex only separate fields. An `offset` counts from the start of
    // the frame, whose header has 7 bytes.
    let cases: &[(&str, DecodeError)] = &[
        ("", DecodeError::Truncated { offset: 0, needed: 5, left: 0 }),
        // "GET / HTTP/1.1"
        ("474554202f20485454502f312e31", DecodeError::BadSignature),
        ("7a726166740007", DecodeError::UnsupportedVersion { version: 0 }),
        ("7a72616674ff07", DecodeError::UnsupportedVersion { version: 255 }),
        ("7a726166740207", DecodeError::UnsupportedVersion { version: 2 }),
        ("7a726166740100", DecodeError::UnknownTag { version: 1, tag: 0 }),
        ("7a726166740109", DecodeError::UnknownTag { version: 1, tag: 9 }),
        // A `CreateSession` has the number of its capabilities, their names and values, and a nonce. The number and the
        // length of each text have two bytes.
        ("7a72616674010100000000000000000001", DecodeError::EmptyCapabilities),
        ("7a7261667401010001000161000162 0000000000000000", DecodeError::ZeroNonce),
        ("7a726166740101ffff", DecodeError::Truncated { offset: 9, needed: 2, left: 0 }),
        (
            "7a72616674010100010400",
            DecodeError::LengthBeyondEnd { offset: 11, length: 0x400, left: 0 },
        ),
        ("7a726166740105ffffffffffffffff", DecodeError::NegativeId { id: -1 }),
        ("7a726166740102 02c328 0000000000000001", DecodeError::BadUtf8 { offset: 8 }),
        ("7a72616674010602", DecodeError::UnknownValue { field: "close reason", value: 2 }),
        // A `Query` has a correlation (a text), a payload with a signed length of four bytes, and a time.
        ("7a726166740108 0000 00000000 0000000000000000", DecodeError::EmptyCorrelation),
        (
            "7a726166740108 000171 ffffffff 0000000000000000",
            DecodeError::NegativeLength { offset: 14, length: -1 },
        ),
        (
            "7a726166740108 000171 7fffffff 0000000000000000",
            DecodeError::LengthBeyondEnd { offset: 14, length: 0x7fff_ffff, left: 8 },
        ),
    ];
    for (hex, error) in cases {
        assert_eq!(ClientMessage::decode(&from_hex(hex)).as_ref(), Err(error), "{hex}");
    }
}

#[test]
fn invalid_member_ids_are_refused() {
    // Decodes a `SessionClosed` (tag 04, reason 02) that ends with `tail`, the optional member id of the leader. One
    // bit says if there is an id. Its length (16 bits) and its text follow without padding, so they are not aligned to
    // bytes.
    let decode_leader = |tail: &[u8]| {
        let mut frame = from_hex("7a72616674010402");
        frame.extend_from_slice(tail);
        ServerMessage::decode(&frame)
    };
    // First the bit is missing, then the last bit of the length, and then most of the text.
    assert_eq!(decode_leader(&[]), Err(DecodeError::Truncated { offset: 8, needed: 1, left: 0 }));
    assert_eq!(
        decode_leader(&[0x80, 0x03]),
        Err(DecodeError::Truncated { offset: 8, needed: 3, left: 2 })
    );
    assert_eq!(
        decode_leader(&[0xff, 0xff, 0xff, 0, 0]),
        Err(DecodeError::LengthBeyondEnd { offset: 10, length: 0xffff, left: 2 })
    );
    // After the first bit, these bytes have the length 1, and the text 0xff.
    assert_eq!(decode_leader(&[0x80, 0x00, 0xff, 0x80]), Err(DecodeError::BadUtf8 { offset: 10 }));
    // If the member is absent, all other bits are padding.
    assert!(decode_leader(&[0x7f]).is_ok());
}

#[test]
fn last_value_of_a_repeated_capability_counts() {
    // A `CreateSession` with the capabilities a=1 and a=2.
    let frame = from_hex("7a7261667401010002000161000131000161000132000000000000002a");
    assert_eq!(
        ClientMessage::decode(&frame),
        Ok(ClientMessage::CreateSession {
            capabilities: Capabilities::from_iter([("a", "2")]),
            nonce: nonce(42),
        })
    );
}
