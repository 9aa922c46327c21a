//! The message with which a member announces its addresses.
//!
//! It begins with the random id of the sender's data directory (16 bytes). The sender's Raft, client and admin addresses
//! and its name follow, each after a u32 length.

use quorate_core::codec::{RecordReader, RecordWriter};

use super::super::encoding::{decode_member, encode_member};
use super::super::types::Member;
use super::Error;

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
