//! The *note* that travels with a row during a split, and says in which of the two halves the row belongs.
//!
//! For example, a cluster has order 7 of the customer ann, and invoice 9 for this order. The partition
//! key `ann` is the *owner* of both rows, so its hash selects their half. The invoice does not name ann: it only says
//! that it *follows* order 7. Only the cluster that is being split is sure to have both rows. So this cluster looks up
//! the owner, and gives the invoice a note with:
//!
//! - the hash of `ann`;
//! - the ids 9 and 7. A later call may name only such an id, whose own hash may select the wrong half. For that case,
//!   both halves store a *forward*, which maps the id to the hash of `ann`.
//!
//! A note has these bytes, with integers in little-endian order:
//!
//! ```text
//! note   hash of the owner u32 | origin u8 | id | id | ...
//! id     hash of the id u32 | length of the key u32 | key under which its forward is stored
//! ```

use super::forwards::Id;
use super::owner::Origin;
use crate::wire::{self, Reader};

pub(super) struct Note {
    /// The hash that selects the row's half. Usually, it is that of the owner. If order 7 no longer exists, the owner
    /// is unknown. The hash then comes from an existing forward or from the key `7`, or else it lets the row stay.
    pub(super) hash: u32,
    /// Says whether the row names its owner itself, a followed row names it, or a followed row is missing.
    pub(super) origin: Origin,
    /// The ids that may need a new forward: 9 and 7 in the example. The list leaves out an id that has a forward from
    /// an earlier split. It also leaves out an id whose hash selects neither half, because its calls go elsewhere.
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

    /// Returns `None` for an empty note. The note is empty if the row needs no owner: the row is deleted, or its
    /// collection says that all rows stay, or that all are copied to both halves.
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
