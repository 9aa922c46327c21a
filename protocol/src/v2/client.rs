//! Messages from clients of version 2.
//!
//! A [`RequestId`] numbers two things in a session, each on its own: the client's commands, and the *requests* that the
//! module sends to the client.

use super::read_request;
use crate::{
    Capabilities, CreationKey, DecodeError, EncodeError, Nonce, RequestId, SessionId,
    SessionSecret, Version,
    frame::read_header,
    wire::{FrameReader, FrameWriter, byte_enum},
};

/// The nil UUID, which stands for no session in a frame.
const NO_SESSION: [u8; 16] = [0; 16];

/// Message from a client.
///
/// ```
/// use quorate_protocol::{RequestId, v2::ClientMessage};
/// let message = ClientMessage::Acknowledge { up_to: RequestId(3) };
/// let frame = message.encode()?;
/// assert_eq!(frame, b"zraft\x02\x05\0\0\0\0\0\0\0\x03");
/// assert_eq!(ClientMessage::decode(&frame)?, message);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClientMessage {
    /// Asks for a new session. Tag 1.
    CreateSession {
        /// Number that the answer repeats.
        nonce: Nonce,
        /// Random key. A client that repeats this message uses the same key again, and gets the
        /// same session.
        creation_key: CreationKey,
        /// Silence in milliseconds after which the session should expire; 0 for the cluster's
        /// default. The answer has the timeout that applies.
        timeout_ms: u32,
        /// Names and values that tell the module what the client can do. May be empty.
        capabilities: Capabilities,
    },
    /// Asks to continue a session over this connection. Tag 2.
    ContinueSession {
        /// Session to continue.
        session: SessionId,
        /// Secret that the client got with the session. [`SessionSecret::NONE`] for a session of protocol version 1,
        /// which has no secrets.
        secret: SessionSecret,
        /// Number that the answer repeats.
        nonce: Nonce,
        /// Newest request that the client has received from the cluster, if there was one.
        ///
        /// A cluster that does not know this request has had its data replaced by an older copy. Such a cluster
        /// refuses the session with [`RejectReason::HistoryLost`](super::RejectReason::HistoryLost).
        received: Option<ReceivedRequest>,
    },
    /// Keeps the session from expiring. Tag 3.
    KeepAlive {
        /// Any number, which the answer repeats.
        timestamp: i64,
    },
    /// Asks the cluster to execute a command. Tag 4.
    Command {
        /// Identifier of the command: 1, 2, 3 and so on in each session, without gaps.
        request: RequestId,
        /// Smallest identifier for which the client still needs an outcome, at most `request`. The
        /// cluster forgets the outcomes below it.
        lowest_pending: RequestId,
        /// Command for the module, at most
        /// [`COMMAND_BYTES_MAX`](crate::limits::COMMAND_BYTES_MAX) bytes.
        payload: Vec<u8>,
    },
    /// Acknowledges requests from the cluster. Tag 5.
    Acknowledge {
        /// Newest request that the client has handled. This acknowledges all earlier ones too.
        up_to: RequestId,
    },
    /// Ends the session. Tag 6.
    CloseSession,
    /// Abandons a command. Tag 7.
    ///
    /// If the command was executed, the answer is its outcome. Otherwise the answer is
    /// [`Outcome::Void`](super::Outcome::Void), and the cluster will never execute the command.
    Void {
        /// Identifier of the command.
        request: RequestId,
        /// Smallest identifier for which the client still needs an outcome, at most `request`.
        lowest_pending: RequestId,
    },
    /// Asks for data without changing it. Tag 8.
    Query {
        /// Number that the answer repeats.
        correlation: u64,
        /// Says whether the answer may come from stale data.
        consistency: Consistency,
        /// Query for the module, at most
        /// [`COMMAND_BYTES_MAX`](crate::limits::COMMAND_BYTES_MAX) bytes.
        payload: Vec<u8>,
    },
    /// Asks for the leader and the members of the cluster. Needs no session. Tag 9.
    TopologyRequest {
        /// Number that the answer repeats.
        nonce: Nonce,
    },
    /// Asks the cluster to execute a command unless its idempotency key was used before. Needs no session. Only the
    /// leader answers, with a [`QueryResponse`](super::ServerMessage::QueryResponse). Tag 10.
    ///
    /// A command with a used key is a repeat if it has the same fingerprint, or means the same to the module. Any other
    /// gets [`Conflict`](super::Outcome::Conflict). If it certainly differs, the answer has the log index of the first
    /// command, and otherwise 0.
    ///
    /// The cluster does not keep a response of more than 16 KiB. A repeat then gets
    /// [`Evicted`](super::Outcome::Evicted), which means that the command was executed.
    KeyedCommand {
        /// Number that the answer repeats.
        correlation: u64,
        /// Idempotency key, or its hash. A repeat with the same key gets the same answer.
        key: [u8; 16],
        /// Time for which the cluster remembers the key.
        lifetime: KeyLifetime,
        /// Hash of the input that the payload was made from, such as the JSON of an HTTP call.
        fingerprint: [u8; 16],
        /// SHA-256 hash of the module that the payload was encoded for. If another module is active,
        /// the outcome is [`Overloaded`](super::Outcome::Overloaded), and the payload must be encoded
        /// again.
        module: [u8; 32],
        /// Session that the module sees as the sender, if there is one.
        session: Option<SessionClaim>,
        /// Command for the module, at most
        /// [`COMMAND_BYTES_MAX`](crate::limits::COMMAND_BYTES_MAX) bytes.
        payload: Vec<u8>,
    },
    /// Says that a node uses this connection on behalf of a client, for example to forward its HTTP calls.
    /// Only nodes may send it. Tag 11.
    ///
    /// If the client has a public key, the node sends two of these messages. In the first, `client` is `key:` followed
    /// by this key in hexadecimal, so that the leader can refuse a revoked key. In the second, it is the name.
    ActFor {
        /// Name of the client, or its key as described above. Empty for a client without a name.
        client: String,
    },
}

/// Session with the secret that proves the right to use it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SessionClaim {
    /// Identifier of the session. Not the nil UUID.
    pub session: SessionId,
    /// Secret of the session.
    pub secret: SessionSecret,
}

/// Request from the cluster that a client has received.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReceivedRequest {
    /// Number of the request in the session. Not 0.
    pub request: RequestId,
    /// Time from [`ServerMessage::ServerRequest`](super::ServerMessage::ServerRequest).
    pub created_at: i64,
}

byte_enum! {
    /// Says whether the answer to a query may come from stale data.
    #[derive(Default)]
    pub enum Consistency as "consistency" {
        /// The answer includes every command that was acknowledged before the query was sent. Only
        /// the leader answers.
        #[default]
        Linearizable = 0,
        /// The answer may be from older data. Any node answers, also without a session.
        Stale = 1,
    }
}

byte_enum! {
    /// Time for which the cluster remembers an idempotency key and the response.
    ///
    /// Only the time in which the cluster has a leader counts. Each variant gives a range. Once the cluster's feature
    /// level (its *core level*) is at least 7, a key is forgotten soon after the lower end of its range.
    pub enum KeyLifetime as "key lifetime" {
        /// Between five and ten minutes. Enough for a program that repeats the command by itself.
        Minutes = 1,
        /// Between one and two hours.
        Hours = 2,
    }
}

impl ClientMessage {
    /// Decodes a frame.
    ///
    /// # Errors
    /// The frame is not a valid message from a client of this version.
    pub fn decode(frame: &[u8]) -> Result<Self, DecodeError> {
        let (tag, mut reader) = read_header(frame, Version::V2)?;
        let r = &mut reader;
        let message = match tag {
            1 => {
                let nonce = r.nonce()?;
                let creation_key = CreationKey(r.array()?);
                let timeout_ms = r.u32()?;
                let (capabilities, count) = Capabilities::read(r)?;
                // The map is shorter than the list in the frame if a name is repeated.
                if capabilities.0.len() != count {
                    return Err(DecodeError::DuplicateCapability);
                }
                Self::CreateSession { nonce, creation_key, timeout_ms, capabilities }
            }
            2 => Self::ContinueSession {
                session: SessionId(r.array()?),
                secret: SessionSecret(r.array()?),
                nonce: r.nonce()?,
                received: read_received_request(r)?,
            },
            3 => Self::KeepAlive { timestamp: r.i64()? },
            4 => Self::Command {
                request: read_request(r)?,
                lowest_pending: read_request(r)?,
                payload: r.payload()?,
            },
            5 => Self::Acknowledge { up_to: read_request(r)? },
            6 => Self::CloseSession,
            7 => Self::Void { request: read_request(r)?, lowest_pending: read_request(r)? },
            8 => Self::Query {
                correlation: r.u64()?,
                consistency: Consistency::from_byte(r.u8()?)?,
                payload: r.payload()?,
            },
            9 => Self::TopologyRequest { nonce: r.nonce()? },
            10 => Self::KeyedCommand {
                correlation: r.u64()?,
                key: r.array()?,
                lifetime: KeyLifetime::from_byte(r.u8()?)?,
                fingerprint: r.array()?,
                module: r.array()?,
                session: read_session_claim(r)?,
                payload: r.payload()?,
            },
            11 => Self::ActFor { client: r.text16()? },
            tag => return Err(DecodeError::UnknownTag { version: 2, tag }),
        };
        reader.finish()?;
        Ok(message)
    }

    /// Encodes the message as a frame.
    ///
    /// # Errors
    /// A field or the whole frame is too long.
    pub fn encode(&self) -> Result<Vec<u8>, EncodeError> {
        let (tag, _) = self.tag_and_name();
        let mut writer = FrameWriter::new(Version::V2, tag);
        let w = &mut writer;
        match self {
            Self::CreateSession { nonce, creation_key, timeout_ms, capabilities } => {
                w.i64(nonce.get());
                w.bytes(&creation_key.0);
                w.u32(*timeout_ms);
                capabilities.write(w)?;
            }
            Self::ContinueSession { session, secret, nonce, received } => {
                w.bytes(&session.0);
                w.bytes(&secret.0);
                w.i64(nonce.get());
                w.u64(received.map_or(0, |received| received.request.0));
                w.i64(received.map_or(0, |received| received.created_at));
            }
            Self::KeepAlive { timestamp } => w.i64(*timestamp),
            Self::Command { request, lowest_pending, payload } => {
                w.u64(request.0);
                w.u64(lowest_pending.0);
                w.payload("command", payload)?;
            }
            Self::Acknowledge { up_to } => w.u64(up_to.0),
            Self::CloseSession => {}
            Self::Void { request, lowest_pending } => {
                w.u64(request.0);
                w.u64(lowest_pending.0);
            }
            Self::Query { correlation, consistency, payload } => {
                w.u64(*correlation);
                w.u8(*consistency as u8);
                w.payload("query", payload)?;
            }
            Self::TopologyRequest { nonce } => w.i64(nonce.get()),
            Self::KeyedCommand {
                correlation,
                key,
                lifetime,
                fingerprint,
                module,
                session,
                payload,
            } => {
                w.u64(*correlation);
                w.bytes(key);
                w.u8(*lifetime as u8);
                w.bytes(fingerprint);
                w.bytes(module);
                w.bytes(&session.map_or(NO_SESSION, |claim| claim.session.0));
                w.bytes(&session.map_or([0; 32], |claim| claim.secret.0));
                w.payload("command", payload)?;
            }
            Self::ActFor { client } => w.text16("client name", client)?,
        }
        writer.finish()
    }

    /// Returns the name of the message, such as `CreateSession`.
    #[must_use]
    pub fn name(&self) -> &'static str {
        self.tag_and_name().1
    }

    fn tag_and_name(&self) -> (u8, &'static str) {
        match self {
            Self::CreateSession { .. } => (1, "CreateSession"),
            Self::ContinueSession { .. } => (2, "ContinueSession"),
            Self::KeepAlive { .. } => (3, "KeepAlive"),
            Self::Command { .. } => (4, "Command"),
            Self::Acknowledge { .. } => (5, "Acknowledge"),
            Self::CloseSession => (6, "CloseSession"),
            Self::Void { .. } => (7, "Void"),
            Self::Query { .. } => (8, "Query"),
            Self::TopologyRequest { .. } => (9, "TopologyRequest"),
            Self::KeyedCommand { .. } => (10, "KeyedCommand"),
            Self::ActFor { .. } => (11, "ActFor"),
        }
    }
}

/// Reads the last field of a `ContinueSession`, in which request 0 stands for none.
fn read_received_request(r: &mut FrameReader<'_>) -> Result<Option<ReceivedRequest>, DecodeError> {
    // Clients of release 0.1.0 end the message before this field.
    if r.rest().is_empty() {
        return Ok(None);
    }
    let received = ReceivedRequest { request: read_request(r)?, created_at: r.i64()? };
    Ok(if received.request.0 == 0 { None } else { Some(received) })
}

fn read_session_claim(r: &mut FrameReader<'_>) -> Result<Option<SessionClaim>, DecodeError> {
    let claim = SessionClaim { session: SessionId(r.array()?), secret: SessionSecret(r.array()?) };
    Ok(if claim.session.0 == NO_SESSION { None } else { Some(claim) })
}
