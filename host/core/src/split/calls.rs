//! Encodes the inputs and decodes the responses of the three module calls of a split.
//!
//! A split divides the data of the running cluster, the *source*, into two *halves*: one stays, and one moves to a new
//! cluster. The host does not understand that data, so it asks the module. In this file, an *entry* is a key of the
//! module's data with its value, and not a log entry. For example, a shop has orders, each of which names its customer:
//!
//! 1. *Describe split* comes first. The module lists the keys that no half needs, such as those of indexes. It also
//!    lists its *summed items*: stored totals, such as the revenue, which each half adds up anew from its own orders.
//! 2. *Find owners* asks which half gets each entry and timer. The *owner* of an order is its customer, whose hash
//!    decides the half. The module may add a *note*, such as that hash, which the host passes on to the third call.
//! 3. *Adopt* lets the module write the order into its half, and update the indexes and totals there.
//!
//! Commands run meanwhile, so calls 2 and 3 are repeated for each entry that changes. Adopting must therefore give the
//! same data in any order, and when it is repeated. `guest-sdk/src/split.rs` specifies how the libraries answer.
//!
//! # The bytes
//!
//! All three calls go to the export `quorate_apply`, without a session. The *tag* of the input (22, 23 or 24) says
//! which call it is. Integers are little-endian. Each prefix, key, value and note is preceded by its length, as a u32.
//!
//! ```text
//! 22 describe split
//!    input     nothing
//!    response  the byte 1 | count u32 | prefixes that no half needs | count u32 | keys of the summed items
//! 23 find owners
//!    input     p u32 | n u32 | count u32 | for each: kind u8 (1 entry, 2 timer) | key
//!    response  for each: side u8 (1 stays, 2 moves, 3 both) | flags u8 | note | [followed rows]
//! 24 adopt
//!    input     count u32 | for each: kind u8 (1 put, 2 delete, 3 elsewhere) | key | value | note
//!    response  nothing
//! ```
//!
//! Errors have the code `0xffff0019`, which the libraries call `NO_OWNER`.
//!
//! **Describe split** sees the source's data. A successful response of a different form means that the module's library
//! cannot split. A summed item is an integer in JSON, or 0 if it is absent. Whenever both halves are up to date, the
//! host checks that their values add up to that of the source.
//!
//! **Find owners** also sees the source's data. The source is partition `p` of `n`. The staying half is `p` of `2n`,
//! and the moving half is `p + n` of `2n`. The flags are:
//!
//! - 1: the half that does not get the entry needs its note too, for example to record where the order has gone.
//! - 2: the module has looked up other rows to find the owner, as an invoice looks up its order. These *followed rows*
//!   come after the note, as `side u8 (1 or 2) | count u32 | keys`. The invoice must stay with its order, so the host
//!   fails the split if a followed row later belongs to the other side.
//!
//! **Adopt** sees the data of one half. Before the first call, the host stores in each half which partition it is, and
//! `true` under the key `quorate.halved\0`, which says that the data comes from a split. The kinds are:
//!
//! - *put*: this half gets the entry.
//! - *delete*: the entry is gone. Both halves get this, without a note.
//! - *elsewhere*: the other half gets the entry, and this half gets the note without the value. The host sends it if
//!   flag 1 is set, or if the entry has changed, because this half may then have an earlier copy to delete.

use super::SplitPlan;
use super::carried::CarriedKey;
use crate::codec::{enum_records, list_records, struct_records};
use crate::keys;
use crate::records::read;
use crate::state::{Fault, StateView};

/// First byte of the response of a module that can be split.
const CAN_SPLIT: u8 = 1;
const KIND_ENTRY: u8 = 1;
const KIND_TIMER: u8 = 2;
// The flags in an answer of *find owners*.
const TELLS_OTHER_HALF: u8 = 1;
const FOLLOWS_ROWS: u8 = 2;

/// The response to *describe split*. A source stores it until the split ends.
#[derive(Debug, Default)]
pub(crate) struct Description {
    /// The prefixes of the module's keys that the split does not carry.
    pub(crate) skipped_prefixes: Vec<Vec<u8>>,
    /// The module's keys of its [summed items](super::sums).
    pub(crate) summed_keys: Vec<Vec<u8>>,
}

impl Description {
    pub(crate) fn stored(state: &dyn StateView) -> Result<Self, Fault> {
        Ok(read(state, keys::SPLIT_DESCRIPTION)?.unwrap_or_default())
    }
}

/// The half that gets an entry or a timer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Side {
    Stays = 1,
    Moves = 2,
    Both = 3,
}

/// The module's answer for one entry or timer.
#[derive(Debug)]
pub(crate) struct Owner {
    pub(crate) side: Side,
    /// True if the half that does not get the entry still needs its note. For example, the id of an order may hash to
    /// that half, which must then record where the order has gone.
    pub(crate) tells_other_half: bool,
    /// Bytes that the module passes from *find owners* to *adopt*, such as the hash of the owner. `core` ignores them.
    pub(crate) note: Vec<u8>,
    /// `None` unless the module has [looked up other rows](super::followers) to find the owner.
    pub(crate) followed: Option<FollowedRows>,
}

/// The rows that the module has looked up to find an owner. For example, an invoice follows its order, and the order
/// names its customer. The last of these rows may not exist.
#[derive(Debug)]
pub(crate) struct FollowedRows {
    /// The half of the owner that was found.
    pub(crate) side: Side,
    pub(crate) keys: Vec<Vec<u8>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AdoptionKind {
    Put = 1,
    Delete = 2,
    /// The entry exists, and the other half has it.
    Elsewhere = 3,
}

/// Tells the module in one half what has become of an entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Adoption {
    pub(crate) kind: AdoptionKind,
    pub(crate) key: Vec<u8>,
    /// Empty unless this is a put.
    pub(crate) value: Vec<u8>,
    /// The entry's [`Owner::note`]. Empty for a delete.
    pub(crate) note: Vec<u8>,
}

// The state contains a description, and parcels contain adoptions.
struct_records! {
    Description { skipped_prefixes, summed_keys }
    Adoption { kind, key, value, note }
}
enum_records! {
    AdoptionKind, "kind of adoption" { Put = 1, Delete = 2, Elsewhere = 3 }
}
list_records! { Adoption }

/// Reads the response to *describe split*. Returns `None` if the module's library cannot split.
pub(crate) fn read_description(mut response: &[u8]) -> Option<Description> {
    if take_byte(&mut response)? != CAN_SPLIT {
        return None;
    }
    let skipped_prefixes = take_list(&mut response)?;
    let summed_keys = take_list(&mut response)?;
    if response.is_empty() { Some(Description { skipped_prefixes, summed_keys }) } else { None }
}

/// Returns the input of *find owners*. Each key is that of an entry or a timer.
pub(crate) fn owners_input(plan: &SplitPlan, keys: &[CarriedKey<'_>]) -> Vec<u8> {
    let mut input = Vec::new();
    input.extend_from_slice(&plan.partition.to_le_bytes());
    input.extend_from_slice(&plan.count.to_le_bytes());
    write_length(&mut input, keys.len());
    for key in keys {
        let is_timer = matches!(key, CarriedKey::Timer(_));
        input.push(if is_timer { KIND_TIMER } else { KIND_ENTRY });
        write_bytes(&mut input, key.bytes());
    }
    input
}

/// Reads the response to *find owners*. Returns `None` unless it has exactly `count` owners.
pub(crate) fn read_owners(mut response: &[u8], count: usize) -> Option<Vec<Owner>> {
    let owners: Option<Vec<_>> = (0..count).map(|_| take_owner(&mut response)).collect();
    owners.filter(|_| response.is_empty())
}

fn take_owner(response: &mut &[u8]) -> Option<Owner> {
    let side = take_side(response)?;
    let flags = take_byte(response)?;
    let note = take_bytes(response)?;
    let followed = if flags & FOLLOWS_ROWS == 0 {
        None
    } else {
        Some(FollowedRows { side: take_side(response)?, keys: take_list(response)? })
    };
    Some(Owner { side, tells_other_half: flags & TELLS_OTHER_HALF != 0, note, followed })
}

fn take_side(response: &mut &[u8]) -> Option<Side> {
    match take_byte(response)? {
        1 => Some(Side::Stays),
        2 => Some(Side::Moves),
        3 => Some(Side::Both),
        _ => None,
    }
}

pub(crate) fn adoption_input(adoptions: &[Adoption]) -> Vec<u8> {
    let mut input = Vec::new();
    write_length(&mut input, adoptions.len());
    for Adoption { kind, key, value, note } in adoptions {
        input.push(*kind as u8);
        write_bytes(&mut input, key);
        write_bytes(&mut input, value);
        write_bytes(&mut input, note);
    }
    input
}

/// All lengths are far below 4 GiB.
fn write_length(input: &mut Vec<u8>, length: usize) {
    input.extend_from_slice(&(length as u32).to_le_bytes());
}

fn write_bytes(input: &mut Vec<u8>, bytes: &[u8]) {
    write_length(input, bytes.len());
    input.extend_from_slice(bytes);
}

fn take_byte(response: &mut &[u8]) -> Option<u8> {
    let (byte, rest) = response.split_first()?;
    *response = rest;
    Some(*byte)
}

fn take_u32(response: &mut &[u8]) -> Option<u32> {
    let (number, rest) = response.split_first_chunk()?;
    *response = rest;
    Some(u32::from_le_bytes(*number))
}

fn take_list(response: &mut &[u8]) -> Option<Vec<Vec<u8>>> {
    let count = take_u32(response)?;
    (0..count).map(|_| take_bytes(response)).collect()
}

fn take_bytes(response: &mut &[u8]) -> Option<Vec<u8>> {
    let length = take_u32(response)? as usize;
    let (bytes, rest) = response.split_at_checked(length)?;
    *response = rest;
    Some(bytes.to_vec())
}
