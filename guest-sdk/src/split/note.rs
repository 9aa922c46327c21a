//! The *note* on a row, which tells the two halves of a split who the row's *owner* is: the partition key with which
//! the row goes. A row names that key itself, or *follows* another row, as a line follows its order, which names its
//! customer. The source writes the note, and the host passes it on unread. A half cannot find the owner itself, because
//! it may lack the followed rows.
//!
//! The note also lists the ids of the row and of the rows that it follows. If an id hashes to the other half than the
//! owner does, both halves store a *forward* from the id to the owner's hash (`forwards.rs`). So a call that names only
//! the id still finds the row. A partition or half *owns* a hash, or an id with this hash, if the hash selects it:
//! partition `p of n` owns the hashes with `hash % n + 1 == p`.
//!
//! ```text
//! note   hash of the owner u32 | origin u8 | ids
//! id     hash u32 | length u32 | key of its forward
//! ```
//!
//! The *origin* is 1 if the row names its partition key, 2 if a row that it follows does, and 3 if a followed row is
//! missing. An id is listed only if the source owns it, and has no forward for it yet.
//!
//! If a followed row is missing, the hash is that of an earlier forward, or else that of the missing row's key. If the
//! source owns neither, the hash is the source's partition number minus 1, which selects the staying half. The missing
//! row may have been deleted during this split, after the halves stored a forward for its id. So if the note has ids,
//! both halves get the row with this note. Each looks for such a forward, and only the half that owns the resulting
//! hash keeps the row.
//!
//! A row must keep its owner. So the split fails if a row with the origin 1 is to leave a half that already has it, or
//! if the forward of one of the ids leads to a different half than the owner does.

use super::forwards::Id;
use super::owner::Origin;
use crate::wire::{self, Reader};

pub(super) struct Note {
    /// The hash of the row's owner.
    pub(super) hash: u32,
    pub(super) origin: Origin,
    /// The ids that may need a forward in this split: that of the row, and those of the rows that it follows.
    pub(super) ids: Vec<Id>,
}

impl Note {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut bytes = self.hash.to_le_bytes().to_vec();
        bytes.push(self.origin as u8);
        for id in &self.ids {
            bytes.extend(id.hash.to_le_bytes());
            wire::push_bytes(&mut bytes, &id.forward_key);
        }
        bytes
    }

    /// Returns `None` for an empty note. A row has one if it is deleted, copied to both halves, or declared to stay.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let mut reader = Reader::new(bytes);
        let hash = reader.u32()?;
        let origin = match reader.u8()? {
            1 => Origin::Key,
            2 => Origin::Row,
            _ => Origin::MissingRow,
        };
        let mut ids = Vec::new();
        while let Some(hash) = reader.u32() {
            ids.push(Id { hash, forward_key: reader.bytes()?.to_vec() });
        }
        Some(Self { hash, origin, ids })
    }
}
