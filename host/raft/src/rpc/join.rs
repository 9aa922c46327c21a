//! The messages with which an invited node joins, and a member announces its addresses.
//!
//! ```text
//! announcement         member
//! request              member | proof [32 bytes]
//! answer `Joined`      the byte 0 | cluster id [16 bytes] | proof [32 bytes]
//! answer `NotLeader`   the byte 1 | the leader's Raft address, which is empty if it is unknown
//! answer `Refused`     the byte 2 | the reason
//! ```
//!
//! `member` describes the sender. It begins with the random id of its data directory (16 bytes). Its Raft, client and
//! admin addresses and its name follow, each after a u32 length.
//!
//! A *proof* shows that the sender knows the key from the join token. Only the invited node and the members have this
//! key. The proof is a keyed BLAKE3 hash: of the node's id and `member` in a request, and of the cluster id in an
//! answer. These messages have no encryption of their own.

use bytes::Bytes;
use quorate_core::codec::{DecodeError, RecordReader, RecordWriter};

use super::super::encoding::{decode_member, encode_member};
use super::super::types::{Member, NodeId};
use super::Error;

/// The request of an invited node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinRequest {
    /// The id that the invitation reserves.
    pub node: NodeId,
    pub member: Member,
    pub proof: [u8; 32],
}

impl JoinRequest {
    pub fn new(node: NodeId, member: Member, key: &[u8; 32]) -> Self {
        let proof = Self::proof(node, &member, key);
        Self { node, member, proof }
    }

    /// Returns true if the sender knows the key.
    pub fn is_proven(&self, key: &[u8; 32]) -> bool {
        blake3::Hash::from(self.proof) == Self::proof(self.node, &self.member, key)
    }

    fn proof(node: NodeId, member: &Member, key: &[u8; 32]) -> [u8; 32] {
        let mut out = RecordWriter::new();
        out.u64(node);
        encode_member(member, &mut out);
        *blake3::keyed_hash(key, &out.finish()).as_bytes()
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut out = RecordWriter::new();
        encode_member(&self.member, &mut out);
        out.raw(&self.proof);
        out.finish()
    }

    /// The body has no node id. `node` is the sender, as named in the envelope that precedes the body.
    pub(in super::super) fn decode(node: NodeId, body: &[u8]) -> Result<Self, Error> {
        let mut input = RecordReader::new(body);
        let request = Self { node, member: decode_member(&mut input)?, proof: input.array()? };
        input.finish()?;
        Ok(request)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum JoinAnswer {
    /// The node is a member of this cluster now.
    Joined { cluster: [u8; 16], proof: [u8; 32] },
    /// Only the leader can add members. Its raft address, if it is known.
    NotLeader { leader: Option<String> },
    /// The cluster does not accept this token. Another attempt would fail, too.
    Refused { reason: String },
}

impl JoinAnswer {
    pub fn joined(cluster: [u8; 16], key: &[u8; 32]) -> Self {
        Self::Joined { cluster, proof: *blake3::keyed_hash(key, &cluster).as_bytes() }
    }

    /// Returns the id of the cluster, if its leader knows the key.
    pub fn proven_cluster(&self, key: &[u8; 32]) -> Option<[u8; 16]> {
        match self {
            Self::Joined { cluster, proof } => {
                let expected = blake3::keyed_hash(key, cluster);
                (expected == blake3::Hash::from(*proof)).then_some(*cluster)
            }
            Self::NotLeader { .. } | Self::Refused { .. } => None,
        }
    }

    pub fn encode(&self) -> Bytes {
        let mut out = RecordWriter::new();
        match self {
            Self::Joined { cluster, proof } => out.u8(0).raw(cluster).raw(proof),
            Self::NotLeader { leader } => out.u8(1).raw(leader.as_deref().unwrap_or("").as_bytes()),
            Self::Refused { reason } => out.u8(2).raw(reason.as_bytes()),
        };
        out.finish().into()
    }

    pub fn decode(body: &[u8]) -> Result<Self, Error> {
        let mut input = RecordReader::new(body);
        let answer = match input.u8()? {
            0 => Self::Joined { cluster: input.array()?, proof: input.array()? },
            1 => Self::NotLeader {
                leader: Some(remaining_text(&mut input)?).filter(|address| !address.is_empty()),
            },
            2 => Self::Refused { reason: remaining_text(&mut input)? },
            other => {
                let value = other.into();
                return Err(DecodeError::Unknown { what: "answer to a joining node", value }.into());
            }
        };
        input.finish()?;
        Ok(answer)
    }
}

fn remaining_text(input: &mut RecordReader<'_>) -> Result<String, DecodeError> {
    String::from_utf8(input.rest().to_vec()).map_err(|_| DecodeError::Utf8)
}

pub(in super::super) fn encode_announcement(member: &Member) -> Vec<u8> {
    let mut out = RecordWriter::new();
    encode_member(member, &mut out);
    out.finish()
}

pub(in super::super) fn decode_announcement(body: &[u8]) -> Result<Member, Error> {
    let mut input = RecordReader::new(body);
    let member = decode_member(&mut input)?;
    input.finish()?;
    Ok(member)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_sides_prove_that_they_know_the_key() {
        let member = Member { raft: "10.0.0.4:7401".to_owned(), ..Member::default() };
        // Node 4 joins the cluster `[7; 16]`. The right key is `[1; 32]`.
        let request = JoinRequest::new(4, member, &[1; 32]);
        let received = JoinRequest::decode(4, &request.encode()).unwrap();
        assert!(received.is_proven(&[1; 32]));
        assert!(!received.is_proven(&[2; 32]));
        let other_id = JoinRequest::decode(5, &request.encode()).unwrap();
        assert!(!other_id.is_proven(&[1; 32]));

        let answer = JoinAnswer::joined([7; 16], &[1; 32]);
        let answer = JoinAnswer::decode(&answer.encode()).unwrap();
        assert_eq!(answer.proven_cluster(&[1; 32]), Some([7; 16]));
        assert_eq!(answer.proven_cluster(&[2; 32]), None);
        let text = || "a:1".to_owned();
        for answer in [
            JoinAnswer::NotLeader { leader: None },
            JoinAnswer::NotLeader { leader: Some(text()) },
            JoinAnswer::Refused { reason: text() },
        ] {
            assert_eq!(JoinAnswer::decode(&answer.encode()).unwrap(), answer);
        }
    }
}
