//! Messages that transfer a snapshot.

use bytes::Bytes;
use quorate_core::codec::{DecodeError, RecordReader, RecordWriter};

use super::super::types::Vote;
use super::{Error, put_vote, take_vote};

#[derive(Debug, Clone)]
pub struct SnapshotBegin {
    /// Vote of the leader.
    pub vote: Vote,
    /// Id of the snapshot, the same in each transfer of it.
    pub id: String,
}

impl SnapshotBegin {
    pub fn encode(&self) -> Bytes {
        let mut out = RecordWriter::new();
        put_vote(&mut out, &self.vote);
        out.bytes(self.id.as_bytes());
        out.finish().into()
    }

    pub fn decode(body: &[u8]) -> Result<Self, Error> {
        let mut input = RecordReader::new(body);
        let begin = Self { vote: take_vote(&mut input)?, id: input.text()?.to_owned() };
        input.finish()?;
        Ok(begin)
    }
}

/// A chunk of a snapshot. It names the snapshot, so that chunks of two snapshots never mix.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotChunk {
    /// Id of the snapshot.
    pub id: String,
    /// Position of the chunk, from 0.
    pub number: u64,
    pub bytes: Bytes,
}

impl SnapshotChunk {
    pub fn encode(&self) -> Bytes {
        let mut out = RecordWriter::new();
        out.bytes(self.id.as_bytes()).u64(self.number);
        out.bytes(&self.bytes);
        out.finish().into()
    }

    pub fn decode(body: &Bytes) -> Result<Self, Error> {
        let mut input = RecordReader::new(body);
        let chunk = Self {
            id: input.text()?.to_owned(),
            number: input.u64()?,
            bytes: body.slice_ref(input.bytes()?),
        };
        input.finish()?;
        Ok(chunk)
    }
}

/// The answer to each message about a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SnapshotAnswer {
    /// Number of the chunk to send next.
    Next(u64),
    /// The receiver's vote. Either the snapshot is installed, or the vote is higher than the
    /// sender's.
    Vote(Vote),
}

impl SnapshotAnswer {
    pub fn encode(&self) -> Bytes {
        let mut out = RecordWriter::new();
        match self {
            Self::Next(number) => {
                out.u8(0).u64(*number);
            }
            Self::Vote(vote) => put_vote(out.u8(1), vote),
        }
        out.finish().into()
    }

    pub fn decode(body: &[u8]) -> Result<Self, Error> {
        let mut input = RecordReader::new(body);
        match input.u8()? {
            0 => Ok(Self::Next(input.u64()?)),
            1 => Ok(Self::Vote(take_vote(&mut input)?)),
            other => {
                let value = other.into();
                Err(DecodeError::Unknown { what: "answer about a snapshot", value }.into())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chunk_names_its_snapshot() {
        let chunk = SnapshotChunk {
            id: "3-17-ab".to_owned(),
            number: 5,
            bytes: Bytes::from_static(b"records"),
        };
        let body = chunk.encode();
        assert_eq!(SnapshotChunk::decode(&body).unwrap(), chunk);
        for length in 0..body.len() {
            assert!(SnapshotChunk::decode(&body.slice(..length)).is_err());
        }
        let longer = Bytes::from([&body[..], b"x"].concat());
        assert!(SnapshotChunk::decode(&longer).is_err());
    }
}
