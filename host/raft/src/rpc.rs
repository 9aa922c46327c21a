//! The messages between nodes. Numbers are big-endian.
//!
//! ```text
//! envelope   version u8 = 1 | cluster [16] | from u64 | from incarnation [16]
//!            | to u64 | to incarnation [16] | kind u8 | body
//! ```
//!
//! An *incarnation* is the random id of a node's data directory.
//!
//! A stream begins with an envelope of kind [`Kind::AppendStream`]. Older nodes ignore the body of this one envelope,
//! so it can have the hash of an entry (`entry_hash.rs`). Each further frame is the body of an append.
//!
//! A released body never changes, because older nodes refuse bytes that they do not know. New information gets a new
//! [`Kind`] of call. An older node refuses such a call, so the caller must cope without an answer. Once the cluster has
//! reached the [feature level](quorate_core::levels) that came with the call, all members know the call, and the caller
//! can rely on it.
//!
//! Where Raft's messages have a term, openraft's have a *vote*: a term together with a candidate. A vote is *committed*
//! once that candidate has won the election, so a leader identifies itself by its committed vote.

use std::collections::BTreeMap;

use bytes::Bytes;
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult, VoteRequest, VoteResponse};
use quorate_core::codec::{DecodeError, RecordReader, RecordWriter};
use quorate_storage::LogPosition;
use quorate_storage::log::{self, LogEntry};

use super::encoding::{
    self, to_log_entry, to_log_id, to_position, to_raft_entry, to_raft_vote, to_stored_vote,
};
use super::handle::PeerReport;
use super::network::acknowledged::DurableLogEnd;
use super::types::{LogId, NodeId, TypeConfig, Vote};

mod announcement;
mod digest;
mod entry_hash;
mod leader_loss;
mod levels;
mod module;
mod progress;
mod recent_queries;
#[cfg(test)]
mod release_test;
mod seat;
mod snapshot;

pub(super) use announcement::{decode_announcement, encode_announcement};
pub(super) use digest::{decode_digest, decode_digest_index, encode_digest, encode_digest_index};
pub(super) use entry_hash::{EntryHash, decode_opening, encode_opening};
pub(super) use leader_loss::LeaderLoss;
pub(super) use levels::{decode_levels, encode_levels};
pub use module::{Readiness, ask_ready, asked_ready};
pub use progress::{LARGE_ANSWER_BYTES, ProgressReport};
pub(super) use recent_queries::{decode_queries, encode_queries};
pub use seat::{SeatAnswer, SeatRequest};
pub use snapshot::{SnapshotAnswer, SnapshotBegin, SnapshotChunk};

/// Version of the envelope and the bodies.
const VERSION: u8 = 1;

/// The frame cannot be decoded.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("a peer's frame cannot be decoded: {0}")]
    Frame(#[from] DecodeError),
    #[error("a peer's frame cannot be decoded: {0}")]
    Part(#[from] encoding::Error),
    #[error("a peer reports a conflict before the first entry of the log")]
    ConflictAtStart,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Kind {
    /// A single append, usually a heartbeat.
    Append = 1,
    /// Opens a stream of appends.
    AppendStream = 2,
    /// RequestVote.
    Vote = 3,
    /// Pre-vote (Raft dissertation, section 9.6).
    PreVote = 4,
    /// Transfers leadership: TimeoutNow (Raft dissertation, section 3.10).
    Transfer = 5,
    /// Begins a transfer of a snapshot, or continues it.
    SnapshotBegin = 6,
    SnapshotChunk = 7,
    /// Installs a snapshot after all its chunks.
    SnapshotInstall = 8,
    /// Asks for the identity of a node. Needs neither a cluster nor an incarnation.
    Introduce = 9,
    /// Tells the addresses of the caller.
    Announce = 10,
    // Never use 11 again. Nodes up to 0.1.6 send it to join with a token.
    /// Asks for the next id of a [seat](crate::seat), a stable position in the cluster. Comes from a node without data.
    TakeSeat = 30,
    /// Like [`Kind::Introduce`], but sent on behalf of `quorate cluster form`. A node can be configured to form a
    /// cluster only when an operator runs this command. Until then, it refuses `Introduce` from other new nodes.
    IntroduceToForm = 31,
    /// Passes `quorate cluster form` to the node with the lowest id.
    Form = 32,
    /// Asks for the digest of a node's data, so that the nodes can compare it.
    Digest = 20,
    /// Asks if a module is compiled, before it is activated.
    ModuleReady = 12,
    /// Asks for the supported feature levels.
    Levels = 13,
    /// Asks the leader for an index that includes all acknowledged commands (Raft dissertation, section
    /// 6.4). The answer is the index as u64.
    ReadIndex = 21,
    /// Asks a voter if its leader is gone too, so that an election need not wait for a timeout.
    LeaderLoss = 22,
    /// Asks the leader to [hurry](crate::network::hurry): to send entries and commit indexes without batching them.
    Hurry = 23,
    /// Asks a voter how long its own work has had to wait, before a stalled leader [gives way](crate::network::giving_way).
    Progress = 24,
    /// Asks for [`LARGE_ANSWER_BYTES`] of zeros, which show whether large packets reach the caller.
    LargeAnswer = 25,
    /// Asks the leader for the [replicated time](crate::cluster_time). The answer is microseconds as u64.
    Time = 26,
    /// Asks a voter whether it [can elect](crate::network::giving_way::Fitness::can_elect) a successor of its leader.
    /// The answer is one byte, 1 for yes.
    CanElect = 27,
    /// Asks for the answers of [`Kind::ReadIndex`] and [`Kind::Time`] together, in this order. Only a leader that serves
    /// clients answers.
    TimedRead = 28,
    /// Asks for a sample of the queries that a node has recently run, which a dry run repeats.
    RecentQueries = 29,
}

impl Kind {
    const ALL: [Self; 25] = [
        Self::Append,
        Self::AppendStream,
        Self::Vote,
        Self::PreVote,
        Self::Transfer,
        Self::SnapshotBegin,
        Self::SnapshotChunk,
        Self::SnapshotInstall,
        Self::Introduce,
        Self::Announce,
        Self::TakeSeat,
        Self::IntroduceToForm,
        Self::Form,
        Self::Digest,
        Self::ModuleReady,
        Self::Levels,
        Self::ReadIndex,
        Self::LeaderLoss,
        Self::Hurry,
        Self::Progress,
        Self::LargeAnswer,
        Self::Time,
        Self::CanElect,
        Self::TimedRead,
        Self::RecentQueries,
    ];
}

/// Id and data directory of a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct NodeName {
    pub node: NodeId,
    /// Random id of the data directory; zeros if it is unknown.
    pub incarnation: [u8; 16],
}

/// The header of each call and stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Envelope {
    /// Cluster of the sender; zeros if it has not joined one.
    pub cluster: [u8; 16],
    pub from: NodeName,
    pub to: NodeName,
    pub kind: Kind,
}

impl Envelope {
    pub fn encode(&self, body: &[u8]) -> Bytes {
        let mut out = RecordWriter::new();
        out.u8(VERSION).raw(&self.cluster);
        for name in [self.from, self.to] {
            out.u64(name.node).raw(&name.incarnation);
        }
        out.u8(self.kind as u8).raw(body);
        out.finish().into()
    }

    /// Returns the envelope and the body of a frame.
    ///
    /// # Errors
    /// If this is not an envelope of this version.
    pub fn decode(frame: &[u8]) -> Result<(Self, &[u8]), Error> {
        let mut input = RecordReader::new(frame);
        match input.u8()? {
            VERSION => {}
            other => {
                let value = other.into();
                return Err(DecodeError::Unknown { what: "peer protocol version", value }.into());
            }
        }
        let cluster = input.array()?;
        let from = NodeName { node: input.u64()?, incarnation: input.array()? };
        let to = NodeName { node: input.u64()?, incarnation: input.array()? };
        let code = input.u8()?;
        let kind = Kind::ALL.into_iter().find(|kind| *kind as u8 == code);
        let kind = kind.ok_or_else(|| DecodeError::Unknown { what: "call", value: code.into() })?;
        Ok((Self { cluster, from, to, kind }, input.rest()))
    }
}

/// Writes 0 for `None`, or 1 and the log id.
fn put_log_id(out: &mut RecordWriter, id: Option<&LogId>) {
    match id {
        // `u8` writes the tag and returns the writer, so the log id follows the tag.
        Some(id) => to_position(*id).encode(out.u8(1)),
        None => {
            out.u8(0);
        }
    }
}

fn take_log_id(input: &mut RecordReader<'_>) -> Result<Option<LogId>, Error> {
    match input.u8()? {
        0 => Ok(None),
        _ => Ok(Some(to_log_id(LogPosition::decode(input)?))),
    }
}

fn put_vote(out: &mut RecordWriter, vote: &Vote) {
    to_stored_vote(vote).encode(out);
}

fn take_vote(input: &mut RecordReader<'_>) -> Result<Vote, Error> {
    Ok(to_raft_vote(log::Vote::decode(input)?))
}

pub fn encode_append(request: &AppendEntriesRequest<TypeConfig>) -> Bytes {
    let mut out = RecordWriter::new();
    put_vote(&mut out, &request.vote);
    put_log_id(&mut out, request.prev_log_id.as_ref());
    put_log_id(&mut out, request.leader_commit.as_ref());
    out.u32(u32::try_from(request.entries.len()).expect("an append is cut at 1 MiB"));
    let mut out = out.finish();
    for entry in &request.entries {
        let entry = to_log_entry(entry.clone());
        let length = u32::try_from(entry.encoded_bytes()).expect("an entry is at most 2 MiB");
        out.extend_from_slice(&length.to_be_bytes());
        entry.encode(&mut out);
    }
    out.into()
}

/// Decodes an append. The entries share the memory of `body`.
pub fn decode_append(body: &Bytes) -> Result<AppendEntriesRequest<TypeConfig>, Error> {
    let mut input = RecordReader::new(body);
    let vote = take_vote(&mut input)?;
    let prev_log_id = take_log_id(&mut input)?;
    let leader_commit = take_log_id(&mut input)?;
    let count = input.u32()?;
    let entries = (0..count)
        .map(|_| {
            let encoded = body.slice_ref(input.bytes()?);
            let entry = LogEntry::decode(&encoded)?;
            Ok(to_raft_entry(entry)?)
        })
        .collect::<Result<_, Error>>()?;
    input.finish()?;
    Ok(AppendEntriesRequest { vote, prev_log_id, leader_commit, entries })
}

/// The answer to [`Kind::Append`]. It refers to the request, and does not repeat its log ids.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Appended {
    /// The follower has taken all entries.
    All,
    /// The follower has taken the entries up to this one. This release understands that answer, but never sends it.
    UpTo(Option<LogId>),
    /// The follower lacks the request's `prev_log_id`.
    Conflict,
    /// The follower has seen a later leader or candidate.
    HigherVote(Vote),
}

impl Appended {
    /// Converts the result of openraft, which takes all entries of an append or none.
    pub fn of(result: &AppendResult<TypeConfig>) -> Self {
        match result {
            Ok(_) => Self::All,
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(*vote),
        }
    }

    /// Returns openraft's result for `request`.
    ///
    /// # Errors
    /// If this is a conflict, but the request has no `prev_log_id` that could conflict.
    pub fn into_result(
        self,
        request: &AppendEntriesRequest<TypeConfig>,
    ) -> Result<AppendResult<TypeConfig>, Error> {
        let last = request.entries.last().map(|entry| entry.log_id);
        Ok(match self {
            Self::All => Ok(last.or(request.prev_log_id)),
            Self::UpTo(matched) => Ok(matched),
            Self::Conflict => Err(conflict(request.prev_log_id)?),
            Self::HigherVote(vote) => Err(AppendError::HigherVote(vote)),
        })
    }
}

/// Returns the conflict at `log_id`. The message does not say where the two logs still agree (openraft's `hint`), so
/// the leader finds that entry by a binary search.
fn conflict(log_id: Option<LogId>) -> Result<AppendError<TypeConfig>, Error> {
    let log_id = log_id.ok_or(Error::ConflictAtStart)?;
    Ok(AppendError::Conflict { log_id, hint: None })
}

/// Flags of a [`PeerReport`]: the node's disk has room for more data, and the node is *drained*, which means that it
/// should not lead.
const HAS_ROOM: u8 = 1;
const IS_DRAINED: u8 = 2;

/// Encodes the answer to an append, with this node's report on its clock, its disk and its readiness to lead.
pub fn encode_appended(answer: &Appended, report: PeerReport) -> Bytes {
    let mut out = RecordWriter::new();
    let mut flags = 0;
    if report.has_room {
        flags |= HAS_ROOM;
    }
    if report.is_drained {
        flags |= IS_DRAINED;
    }
    out.u64(report.wall_us).u8(flags);
    match answer {
        Appended::All => {
            out.u8(0);
        }
        Appended::UpTo(matched) => {
            put_log_id(out.u8(1), matched.as_ref());
        }
        Appended::Conflict => {
            out.u8(2);
        }
        Appended::HigherVote(vote) => put_vote(out.u8(3), vote),
    }
    out.finish().into()
}

pub fn decode_appended(body: &[u8]) -> Result<(Appended, PeerReport), Error> {
    let mut input = RecordReader::new(body);
    let (wall_us, flags) = (input.u64()?, input.u8()?);
    let (has_room, is_drained) = (flags & HAS_ROOM != 0, flags & IS_DRAINED != 0);
    let report = PeerReport { wall_us, has_room, is_drained };
    let answer = match input.u8()? {
        0 => Appended::All,
        1 => Appended::UpTo(take_log_id(&mut input)?),
        2 => Appended::Conflict,
        3 => Appended::HigherVote(take_vote(&mut input)?),
        other => {
            let value = other.into();
            return Err(DecodeError::Unknown { what: "answer to an append", value }.into());
        }
    };
    Ok((answer, report))
}

/// Encodes the answer to an append in a stream. Unlike [`Appended`], it has its own log id, and no report.
pub fn encode_stream_result(result: &AppendResult<TypeConfig>) -> Bytes {
    let mut out = RecordWriter::new();
    match result {
        Ok(matched) => put_log_id(out.u8(0), matched.as_ref()),
        Err(AppendError::Conflict { log_id, hint: _ }) => put_log_id(out.u8(1), Some(log_id)),
        Err(AppendError::HigherVote(vote)) => put_vote(out.u8(2), vote),
    }
    out.finish().into()
}

pub fn decode_stream_result(body: &[u8]) -> Result<AppendResult<TypeConfig>, Error> {
    let mut input = RecordReader::new(body);
    match input.u8()? {
        0 => Ok(Ok(take_log_id(&mut input)?)),
        1 => Ok(Err(conflict(take_log_id(&mut input)?)?)),
        2 => Ok(Err(AppendError::HigherVote(take_vote(&mut input)?))),
        other => {
            let value = other.into();
            Err(DecodeError::Unknown { what: "answer to an append", value }.into())
        }
    }
}

/// Encodes a vote or pre-vote request.
pub fn encode_vote_request(request: &VoteRequest<TypeConfig>) -> Bytes {
    let mut out = RecordWriter::new();
    put_vote(&mut out, &request.vote);
    put_log_id(&mut out, request.last_log_id.as_ref());
    out.u8(u8::from(request.leadership_transfer_from.is_some()));
    out.finish().into()
}

/// Decodes a vote or pre-vote request at a voter whose vote is `own`.
///
/// A voter normally rejects candidates for a while after it has heard from its leader. It makes an exception if that
/// leader has transferred its leadership to the candidate.
pub fn decode_vote_request(body: &[u8], own: Vote) -> Result<VoteRequest<TypeConfig>, Error> {
    let mut input = RecordReader::new(body);
    let vote = take_vote(&mut input)?;
    let mut request = VoteRequest::new(vote, take_log_id(&mut input)?);
    let is_transfer = input.u8()? != 0;
    input.finish()?;
    // For a transfer, openraft needs the old leader's vote, but the message has only a flag. A successor campaigns in
    // the next term, and a term has one leader. So if `own` is committed in the previous term, it is that vote.
    let is_next_term = vote.leader_id.term.checked_sub(1) == Some(own.leader_id.term);
    if is_transfer && own.committed && is_next_term {
        request.leadership_transfer_from = Some(own);
    }
    Ok(request)
}

/// Encodes the answer to a vote or pre-vote request.
pub fn encode_vote_response(answer: &VoteResponse<TypeConfig>) -> Bytes {
    let mut out = RecordWriter::new();
    put_vote(&mut out, &answer.vote);
    put_log_id(&mut out, answer.last_log_id.as_ref());
    out.u8(u8::from(answer.vote_granted));
    out.finish().into()
}

pub fn decode_vote_response(body: &[u8]) -> Result<VoteResponse<TypeConfig>, Error> {
    let mut input = RecordReader::new(body);
    let vote = take_vote(&mut input)?;
    let last_log_id = take_log_id(&mut input)?;
    let granted = input.u8()? != 0;
    input.finish()?;
    Ok(VoteResponse::new(vote, last_log_id, granted))
}

/// Encodes a transfer of leadership: the leader's vote, its successor, and the last entry that the
/// successor must have.
pub fn encode_transfer(from: &Vote, to: NodeId, last_log_id: Option<&LogId>) -> Bytes {
    let mut out = RecordWriter::new();
    put_vote(&mut out, from);
    out.u64(to);
    put_log_id(&mut out, last_log_id);
    out.finish().into()
}

pub fn decode_transfer(body: &[u8]) -> Result<(Vote, NodeId, Option<LogId>), Error> {
    let mut input = RecordReader::new(body);
    let from = take_vote(&mut input)?;
    let to = input.u64()?;
    let last_log_id = take_log_id(&mut input)?;
    input.finish()?;
    Ok((from, to, last_log_id))
}

/// The answer to [`Kind::Introduce`]. Nodes use it to form a cluster, and later to check on each other.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Introduction {
    pub name: NodeName,
    /// Zeros if the node has not joined a cluster.
    pub cluster: [u8; 16],
    /// Hash of the table `[genesis]` in the configuration, which has the first limits and module of a new cluster.
    pub genesis: [u8; 32],
    /// Address for clients.
    pub client: String,
    /// Address for operators.
    pub admin: String,
    pub cluster_name: String,
    /// Clients of protocol version 1 know the node by this name.
    pub node_name: String,
    /// Ids and addresses of the nodes that are configured to form the cluster.
    pub peers: BTreeMap<NodeId, String>,
    /// The part of its log that the asking node has acknowledged to the answering node. If the asking node has less
    /// now, its data directory is an older copy.
    pub held: DurableLogEnd,
    /// The asking node was removed from the cluster.
    pub is_removed: bool,
}

impl Introduction {
    pub fn encode(&self) -> Bytes {
        let mut out = RecordWriter::new();
        out.u64(self.name.node).raw(&self.name.incarnation).raw(&self.cluster);
        out.raw(&self.genesis).bytes(self.client.as_bytes()).bytes(self.admin.as_bytes());
        out.bytes(self.cluster_name.as_bytes()).bytes(self.node_name.as_bytes());
        out.u32(u32::try_from(self.peers.len()).expect("a configuration lists few nodes"));
        for (node, address) in &self.peers {
            out.u64(*node).bytes(address.as_bytes());
        }
        out.u64(self.held.term).u64(self.held.entries).u8(u8::from(self.is_removed));
        out.finish().into()
    }

    pub fn decode(body: &[u8]) -> Result<Self, Error> {
        let mut input = RecordReader::new(body);
        let introduction = Self {
            name: NodeName { node: input.u64()?, incarnation: input.array()? },
            cluster: input.array()?,
            genesis: input.array()?,
            client: input.text()?.to_owned(),
            admin: input.text()?.to_owned(),
            cluster_name: input.text()?.to_owned(),
            node_name: input.text()?.to_owned(),
            peers: decode_peers(&mut input)?,
            held: DurableLogEnd { term: input.u64()?, entries: input.u64()? },
            is_removed: input.u8()? != 0,
        };
        input.finish()?;
        Ok(introduction)
    }
}

fn decode_peers(input: &mut RecordReader<'_>) -> Result<BTreeMap<NodeId, String>, Error> {
    let count = input.u32()?;
    let peers = (0..count).map(|_| Ok((input.u64()?, input.text()?.to_owned())));
    peers.collect()
}
