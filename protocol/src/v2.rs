//! Version 2 of the protocol between clients and nodes, which Quorate's own clients use.
//!
//! All integers are big-endian. A payload is its length as `u32`, then its bytes. A text is its
//! length as `u16`, then its UTF-8. An optional [`Member`] is the byte 0, or the byte 1 and the member.
//! Bytes after a message are an error. An addition needs a new [`Revision`].

mod client;
mod outcome;
mod revision;
mod sequence;
mod server;
mod user;

pub use client::{ClientMessage, Consistency, KeyLifetime, ReceivedRequest, SessionClaim};
pub use outcome::Outcome;
pub use revision::Revision;
pub use sequence::SequencePosition;
pub use server::{RejectReason, ServerMessage, SessionCloseReason};
pub use user::UserMessage;

use crate::{
    DecodeError, EncodeError, LogIndex, NodeId, RequestId,
    wire::{FrameReader, FrameWriter},
};

/// A node of the cluster, with its addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// Identifier of the node.
    pub node: NodeId,
    /// Address for clients, such as `tcp://10.0.0.1:7001`.
    pub client: String,
    /// Address of the admin API, such as `http://10.0.0.1:7080`.
    pub admin: String,
}

impl Member {
    fn read(r: &mut FrameReader<'_>) -> Result<Self, DecodeError> {
        Ok(Self { node: NodeId(r.u64()?), client: r.text16()?, admin: r.text16()? })
    }

    fn write(&self, w: &mut FrameWriter) -> Result<(), EncodeError> {
        w.u64(self.node.0);
        w.text16("client address", &self.client)?;
        w.text16("admin address", &self.admin)
    }
}

fn read_leader(r: &mut FrameReader<'_>) -> Result<Option<Member>, DecodeError> {
    match r.u8()? {
        0 => Ok(None),
        1 => Member::read(r).map(Some),
        value => Err(DecodeError::UnknownValue { field: "presence of a leader", value }),
    }
}

fn write_leader(w: &mut FrameWriter, leader: Option<&Member>) -> Result<(), EncodeError> {
    w.u8(leader.is_some().into());
    leader.map_or(Ok(()), |member| member.write(w))
}

fn read_request(r: &mut FrameReader<'_>) -> Result<RequestId, DecodeError> {
    r.u64().map(RequestId)
}

fn read_index(r: &mut FrameReader<'_>) -> Result<LogIndex, DecodeError> {
    r.u64().map(LogIndex)
}
