//! Messages from nodes to clients of version 2.

use super::{Member, Outcome, read_index, read_leader, read_request, write_leader};
use crate::{
    CommitIndex, DecodeError, EncodeError, Generation, LogIndex, NodeId, Nonce, RequestId,
    SessionId, SessionSecret, Version,
    frame::read_header,
    limits::MEMBERS_MAX,
    wire::{FrameReader, FrameWriter, byte_enum, check_length},
};

/// Message to a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ServerMessage {
    /// Confirms a new session, which this connection now has. Tag 1.
    SessionCreated {
        /// Number from the client's message.
        nonce: Nonce,
        /// Identifier of the session.
        session: SessionId,
        /// Secret that the client needs to continue the session.
        secret: SessionSecret,
        /// Generation of this connection. Each new connection of a session gets a higher one.
        generation: Generation,
        /// Silence in milliseconds after which the session expires.
        timeout_ms: u32,
    },
    /// Confirms that the session continues over this connection. Tag 2.
    SessionContinued {
        /// Number from the client's message.
        nonce: Nonce,
        /// Generation of this connection.
        generation: Generation,
        /// Last command that was executed, or that the client has given up with [`Void`](super::ClientMessage::Void).
        /// The next command has the number after it.
        last_executed: RequestId,
        /// Highest `lowest_pending` that the cluster has received. In that field, the client names the oldest command
        /// whose outcome it still needs. So the cluster may have forgotten the outcomes of all earlier commands.
        highest_lowest_pending: RequestId,
        /// Silence in milliseconds after which the session expires.
        timeout_ms: u32,
    },
    /// Refuses to create or continue a session. The refused message has had no effect. Tag 3.
    SessionRejected {
        /// Number from the client's message.
        nonce: Nonce,
        /// Reason for the refusal.
        reason: RejectReason,
        /// The leader, if it is known and is another node.
        leader: Option<Member>,
        /// Details for people, at most 1 KiB. May be empty.
        message: String,
    },
    /// Tells that the connection no longer has a session. The node then closes the connection. Tag 4.
    SessionClosed {
        /// Reason for the end.
        reason: SessionCloseReason,
        /// The leader, if it is known.
        leader: Option<Member>,
    },
    /// Answers a keep-alive. Only a leader that a majority confirms sends it. Tag 5.
    KeepAliveResponse {
        /// Number from the client's message.
        timestamp: i64,
    },
    /// Outcome of a command, or of giving it up. Tag 6.
    CommandResponse {
        /// Identifier of the command.
        request: RequestId,
        /// Log entry that executed the command or gave it up, if there is one. Its index is not 0.
        commit_index: Option<CommitIndex>,
        /// Outcome of the command.
        outcome: Outcome,
    },
    /// Request from the cluster to the client. Tag 7.
    ServerRequest {
        /// Number of the request in the session: 1, 2, 3 and so on, without gaps.
        request: RequestId,
        /// Time at which the module made the request, in milliseconds since the Unix epoch. A
        /// repeated request has the same time.
        created_at: i64,
        /// Request from the module, at most
        /// [`REQUEST_BYTES_MAX`](crate::limits::REQUEST_BYTES_MAX) bytes.
        payload: Vec<u8>,
    },
    /// Outcome of a query, or of a [`KeyedCommand`](super::ClientMessage::KeyedCommand). Tag 8.
    QueryResponse {
        /// Number from the client's message.
        correlation: u64,
        /// Newest log entry whose changes the answer includes. For a `KeyedCommand`, the entry that executed
        /// the command, or 0 if there is none.
        applied_index: LogIndex,
        /// Outcome of the query.
        outcome: Outcome,
    },
    /// Answers a [`TopologyRequest`](super::ClientMessage::TopologyRequest). Tag 9.
    Topology {
        /// Number from the client's message.
        nonce: Nonce,
        /// The leader, if it is known. Its identifier is not 0.
        leader: Option<NodeId>,
        /// All nodes of the cluster.
        members: Vec<Member>,
    },
    /// Tells the leader and the members after a session was created or continued, and whenever they
    /// change. A client without a session gets it too, once it has sent a message. Tag 10.
    TopologyChanged {
        /// The leader, if it is known. Its identifier is not 0.
        leader: Option<NodeId>,
        /// All nodes of the cluster.
        members: Vec<Member>,
    },
}

byte_enum! {
    /// Reason for which a node does not create or continue a session.
    pub enum RejectReason as "reject reason" {
        /// The node is not the leader, or no majority confirms it. Ask the leader. A follower keeps the connection
        /// open, and announces a new leader with [`ServerMessage::TopologyChanged`]. A leader without a majority closes
        /// the connection.
        NotLeader = 1,
        /// The session has expired or never existed, the secret is wrong, or the session belongs to a client with a
        /// different name. The node closes the connection.
        SessionExpired = 2,
        /// The capabilities, the names and values that the client gives its session, are not accepted. The possible
        /// reasons are:
        ///
        /// - The module has refused them. Only in this case does the node close the connection.
        /// - They exceed a limit.
        /// - A name other than `quorate.place` begins with `quorate.`.
        /// - `quorate.place`, which names the partition that the client expects, does not name this one.
        /// - The client may not send commands.
        InvalidCapabilities = 3,
        /// Any other reason, which the message explains. For example, a client repeats the `CreateSession` of a session
        /// that has already been used, or the module's hook for new sessions traps. The connection stays open.
        Other = 4,
        /// The node has too much to do. The connection stays open, so ask again later.
        Overloaded = 5,
        /// The cluster has as many sessions as its limits allow. The connection stays open, so ask again later.
        TooManySessions = 6,
        /// The session exists, but the cluster never sent the client's newest
        /// [`ReceivedRequest`](super::ReceivedRequest): its data was replaced by an older copy. The node closes the
        /// connection.
        HistoryLost = 7,
    }
}

byte_enum! {
    /// Reason for which a connection no longer has a session.
    pub enum SessionCloseReason as "close reason" {
        /// The node shuts down. The session continues. This reason is reserved: nodes send `NotLeaderAnymore` instead.
        Shutdown = 1,
        /// The node is not the leader, or it shuts down. The session continues.
        NotLeaderAnymore = 2,
        /// The connection has no session.
        SessionError = 3,
        /// Another connection has taken over the session, which continues there.
        Superseded = 4,
        /// The session has expired.
        Expired = 5,
        /// The module ended the session.
        ClosedByModule = 6,
        /// The session has ended, because too many requests waited for its client.
        Slow = 7,
        /// The node could not decode a message. The session continues.
        ProtocolError = 8,
        /// The client ended the session.
        ClosedByClient = 9,
        /// An administrator ended the session.
        ClosedByAdministrator = 10,
    }
}

impl ServerMessage {
    /// Decodes a frame.
    ///
    /// # Errors
    /// The frame is not a valid message to a client of this version.
    pub fn decode(frame: &[u8]) -> Result<Self, DecodeError> {
        let (tag, mut reader) = read_header(frame, Version::V2)?;
        let r = &mut reader;
        let message = match tag {
            1 => Self::SessionCreated {
                nonce: r.nonce()?,
                session: SessionId(r.array()?),
                secret: SessionSecret(r.array()?),
                generation: Generation(r.u64()?),
                timeout_ms: r.u32()?,
            },
            2 => Self::SessionContinued {
                nonce: r.nonce()?,
                generation: Generation(r.u64()?),
                last_executed: read_request(r)?,
                highest_lowest_pending: read_request(r)?,
                timeout_ms: r.u32()?,
            },
            3 => Self::SessionRejected {
                nonce: r.nonce()?,
                reason: RejectReason::from_byte(r.u8()?)?,
                leader: read_leader(r)?,
                message: r.text16()?,
            },
            4 => Self::SessionClosed {
                reason: SessionCloseReason::from_byte(r.u8()?)?,
                leader: read_leader(r)?,
            },
            5 => Self::KeepAliveResponse { timestamp: r.i64()? },
            6 => Self::CommandResponse {
                request: read_request(r)?,
                commit_index: Some(read_index(r)?).filter(|index| index.0 != 0),
                outcome: Outcome::read(r)?,
            },
            7 => Self::ServerRequest {
                request: read_request(r)?,
                created_at: r.i64()?,
                payload: r.payload()?,
            },
            8 => Self::QueryResponse {
                correlation: r.u64()?,
                applied_index: read_index(r)?,
                outcome: Outcome::read(r)?,
            },
            9 => Self::Topology {
                nonce: r.nonce()?,
                leader: read_node(r)?,
                members: read_members(r)?,
            },
            10 => Self::TopologyChanged { leader: read_node(r)?, members: read_members(r)? },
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
        let mut writer = FrameWriter::new(Version::V2, self.tag_and_name().0);
        let w = &mut writer;
        match self {
            Self::SessionCreated { nonce, session, secret, generation, timeout_ms } => {
                w.i64(nonce.get());
                w.bytes(&session.0);
                w.bytes(&secret.0);
                w.u64(generation.0);
                w.u32(*timeout_ms);
            }
            Self::SessionContinued {
                nonce,
                generation,
                last_executed,
                highest_lowest_pending,
                timeout_ms,
            } => {
                w.i64(nonce.get());
                w.u64(generation.0);
                w.u64(last_executed.0);
                w.u64(highest_lowest_pending.0);
                w.u32(*timeout_ms);
            }
            Self::SessionRejected { nonce, reason, leader, message } => {
                w.i64(nonce.get());
                w.u8(*reason as u8);
                write_leader(w, leader.as_ref())?;
                w.text16("message", message)?;
            }
            Self::SessionClosed { reason, leader } => {
                w.u8(*reason as u8);
                write_leader(w, leader.as_ref())?;
            }
            Self::KeepAliveResponse { timestamp } => w.i64(*timestamp),
            Self::CommandResponse { request, commit_index, outcome } => {
                w.u64(request.0);
                w.u64(commit_index.map_or(0, LogIndex::get));
                outcome.write(w)?;
            }
            Self::ServerRequest { request, created_at, payload } => {
                w.u64(request.0);
                w.i64(*created_at);
                w.payload("request", payload)?;
            }
            Self::QueryResponse { correlation, applied_index, outcome } => {
                w.u64(*correlation);
                w.u64(applied_index.0);
                outcome.write(w)?;
            }
            Self::Topology { nonce, leader, members } => {
                w.i64(nonce.get());
                w.u64(leader.map_or(0, NodeId::get));
                write_members(w, members)?;
            }
            Self::TopologyChanged { leader, members } => {
                w.u64(leader.map_or(0, NodeId::get));
                write_members(w, members)?;
            }
        }
        writer.finish()
    }

    /// Returns the name of the message, such as `SessionCreated`.
    #[must_use]
    pub fn name(&self) -> &'static str {
        self.tag_and_name().1
    }

    fn tag_and_name(&self) -> (u8, &'static str) {
        match self {
            Self::SessionCreated { .. } => (1, "SessionCreated"),
            Self::SessionContinued { .. } => (2, "SessionContinued"),
            Self::SessionRejected { .. } => (3, "SessionRejected"),
            Self::SessionClosed { .. } => (4, "SessionClosed"),
            Self::KeepAliveResponse { .. } => (5, "KeepAliveResponse"),
            Self::CommandResponse { .. } => (6, "CommandResponse"),
            Self::ServerRequest { .. } => (7, "ServerRequest"),
            Self::QueryResponse { .. } => (8, "QueryResponse"),
            Self::Topology { .. } => (9, "Topology"),
            Self::TopologyChanged { .. } => (10, "TopologyChanged"),
        }
    }
}

/// Reads the id of a node, where 0 stands for none.
fn read_node(r: &mut FrameReader<'_>) -> Result<Option<NodeId>, DecodeError> {
    Ok(Some(NodeId(r.u64()?)).filter(|node| node.0 != 0))
}

fn read_members(r: &mut FrameReader<'_>) -> Result<Vec<Member>, DecodeError> {
    let count = usize::from(r.u16()?);
    if count > MEMBERS_MAX {
        return Err(DecodeError::TooMany { field: "members", count, count_max: MEMBERS_MAX });
    }
    (0..count).map(|_| Member::read(r)).collect()
}

fn write_members(w: &mut FrameWriter, members: &[Member]) -> Result<(), EncodeError> {
    check_length("members", members.len(), MEMBERS_MAX)?;
    w.u16(members.len() as u16);
    members.iter().try_for_each(|member| member.write(w))
}
