//! Conversion between openraft's types and those of the store, and the encoding of memberships.
//!
//! ```text
//! membership         version u8 = 1
//!                    | sets u32, each: voters u32, each: id u64, ascending
//!                    | nodes u32, each, by ascending id: id u64 | incarnation 16 bytes
//!                        | raft text | client text | admin text | name text
//! text               length u32 | UTF-8
//! stored membership  version u8 = 1 | has a position u8 | [term u64 | index u64] | membership
//! ```
//!
//! There is one set of voters, or two while the voters change. An *incarnation* is the random id of a node's data
//! directory. `raft`, `client` and `admin` are its addresses. A *stored membership* is the form that the state keeps,
//! with the position of the log entry that set it.
//!
//! Numbers are big-endian. The disk and the messages between nodes use the same encoding.

use std::collections::{BTreeMap, BTreeSet};

use openraft::entry::EntryPayload;
use quorate_core::codec::{DecodeError, RecordReader, RecordWriter};
use quorate_storage::LogPosition;
use quorate_storage::log::{self, EntryKind, LogEntry};
use quorate_storage::state;

use super::types::{Entry, EntryBytes, LogId, Member, Membership, NodeId, StoredMembership, Vote};

const VERSION: u8 = 1;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Decode(#[from] DecodeError),
    /// The ids are not in order, or openraft refuses the membership.
    #[error("the membership is invalid: {reason}")]
    Membership { reason: String },
}

impl From<Error> for std::io::Error {
    fn from(error: Error) -> Self {
        Self::new(std::io::ErrorKind::InvalidData, error)
    }
}

// Functions instead of `From`: none of these types belongs to this module.

pub fn to_position(id: LogId) -> LogPosition {
    LogPosition { term: id.leader_id.term, index: id.index }
}

pub fn to_log_id(position: LogPosition) -> LogId {
    LogId::new_term_index(position.term, position.index)
}

pub fn to_stored_vote(vote: &Vote) -> log::Vote {
    let leader = &vote.leader_id;
    log::Vote { term: leader.term, node: leader.voted_for, is_committed: vote.committed }
}

pub fn to_raft_vote(vote: log::Vote) -> Vote {
    let log::Vote { term, node, is_committed } = vote;
    if is_committed { Vote::new_committed(term, node) } else { Vote::new(term, node) }
}

/// Converts an entry for the log. The content of a normal entry is not copied.
pub fn to_log_entry(entry: Entry) -> LogEntry {
    let (kind, content) = match entry.payload {
        EntryPayload::Blank => (EntryKind::Blank, bytes::Bytes::new()),
        EntryPayload::Normal(bytes) => (EntryKind::Normal, bytes.0),
        EntryPayload::Membership(membership) => {
            let mut out = RecordWriter::new();
            encode_membership(&membership, &mut out);
            (EntryKind::Membership, out.finish().into())
        }
    };
    LogEntry { position: to_position(entry.log_id), kind, content }
}

/// Converts an entry of the log. The content of a normal entry is not copied.
///
/// # Errors
/// If the entry is a membership that does not decode.
pub fn to_raft_entry(entry: LogEntry) -> Result<Entry, Error> {
    let payload = match entry.kind {
        EntryKind::Blank => EntryPayload::Blank,
        EntryKind::Normal => EntryPayload::Normal(EntryBytes(entry.content)),
        EntryKind::Membership => {
            let mut input = RecordReader::new(&entry.content);
            let membership = decode_membership(&mut input)?;
            input.finish()?;
            EntryPayload::Membership(membership)
        }
    };
    Ok(Entry { log_id: to_log_id(entry.position), payload })
}

/// Returns the log entry at `position` that makes `node` the only member, and this membership for the
/// state.
pub fn only_member(
    position: LogPosition,
    node: NodeId,
    member: Member,
) -> (LogEntry, state::Membership) {
    let voters = vec![BTreeSet::from([node])];
    let membership = Membership::new(voters, BTreeMap::from([(node, member)]));
    let membership = membership.expect("the only voter is a member");
    let log_id = to_log_id(position);
    let stored = StoredMembership::new(Some(log_id), membership.clone());
    let encoded = encode_stored_membership(&stored).into();
    (membership_entry(position, membership), state::Membership { position, encoded })
}

/// Returns the log entry at `position` that changes the members to `membership`.
pub fn membership_entry(position: LogPosition, membership: Membership) -> LogEntry {
    let log_id = to_log_id(position);
    to_log_entry(Entry { log_id, payload: EntryPayload::Membership(membership) })
}

/// Returns the membership that the state keeps for `entry`. Returns `None` for other kinds of entries.
///
/// # Errors
/// If the membership does not decode.
pub fn membership_of(entry: LogEntry) -> Result<Option<state::Membership>, Error> {
    let position = entry.position;
    let Entry { log_id, payload: EntryPayload::Membership(membership) } = to_raft_entry(entry)?
    else {
        return Ok(None);
    };
    let encoded = encode_stored_membership(&StoredMembership::new(Some(log_id), membership));
    Ok(Some(state::Membership { position, encoded: encoded.into() }))
}

pub fn encode_stored_membership(stored: &StoredMembership) -> Vec<u8> {
    let mut out = RecordWriter::new();
    out.u8(VERSION).u8(stored.log_id().is_some().into());
    if let Some(id) = stored.log_id() {
        to_position(*id).encode(&mut out);
    }
    encode_membership(stored.membership(), &mut out);
    out.finish()
}

pub fn decode_stored_membership(bytes: &[u8]) -> Result<StoredMembership, Error> {
    let mut input = RecordReader::new(bytes);
    check_version(&mut input, "version of a stored membership")?;
    let position = match input.u8()? {
        0 => None,
        1 => Some(LogPosition::decode(&mut input)?),
        other => return Err(DecodeError::Unknown { what: "flag", value: other.into() }.into()),
    };
    let membership = decode_membership(&mut input)?;
    input.finish()?;
    Ok(StoredMembership::new(position.map(to_log_id), membership))
}

fn encode_membership(membership: &Membership, out: &mut RecordWriter) {
    let sets = membership.get_joint_config();
    out.u8(VERSION).u32(count(sets.len()));
    for set in sets {
        out.u32(count(set.len()));
        for id in set {
            out.u64(*id);
        }
    }
    out.u32(count(membership.nodes().count()));
    for (id, member) in membership.nodes() {
        out.u64(*id);
        encode_member(member, out);
    }
}

/// Encodes the incarnation, the addresses and the name.
pub(super) fn encode_member(member: &Member, out: &mut RecordWriter) {
    out.raw(&member.incarnation);
    for text in [&member.raft, &member.client, &member.admin, &member.name] {
        out.bytes(text.as_bytes());
    }
}

fn count(count: usize) -> u32 {
    u32::try_from(count).expect("a cluster has few nodes")
}

fn decode_membership(input: &mut RecordReader<'_>) -> Result<Membership, Error> {
    check_version(input, "version of a membership")?;
    let mut sets = Vec::new();
    for _ in 0..input.u32()? {
        let mut set = BTreeSet::new();
        for _ in 0..input.u32()? {
            set.insert(ascending_id(input, set.last())?);
        }
        sets.push(set);
    }
    let mut nodes = BTreeMap::new();
    for _ in 0..input.u32()? {
        let id = ascending_id(input, nodes.last_key_value().map(|(id, _)| id))?;
        nodes.insert(id, decode_member(input)?);
    }
    Membership::new(sets, nodes).map_err(|error| Error::Membership { reason: error.to_string() })
}

pub(super) fn decode_member(input: &mut RecordReader<'_>) -> Result<Member, DecodeError> {
    Ok(Member {
        incarnation: input.array()?,
        raft: input.text()?.to_owned(),
        client: input.text()?.to_owned(),
        admin: input.text()?.to_owned(),
        name: input.text()?.to_owned(),
    })
}

fn ascending_id(input: &mut RecordReader<'_>, last: Option<&NodeId>) -> Result<NodeId, Error> {
    let id = input.u64()?;
    if last.is_some_and(|last| id <= *last) {
        return Err(Error::Membership { reason: format!("node {id} is out of order") });
    }
    Ok(id)
}

fn check_version(input: &mut RecordReader<'_>, what: &'static str) -> Result<(), DecodeError> {
    match input.u8()? {
        VERSION => Ok(()),
        other => Err(DecodeError::Unknown { what, value: other.into() }),
    }
}

#[cfg(test)]
mod encoding_test;
